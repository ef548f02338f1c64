//! Health checks: `/livez` says whether the process should be restarted, `/readyz` whether it should get
//! requests.
//!
//! Both answer in plain text, or in JSON if the client accepts it. `/health` and `/version` are etcd's, for
//! clients that expect etcd.

use axum::body::Body;
use http::{HeaderMap, Response, StatusCode};
use schemars::JsonSchema;
use serde::Serialize;

use super::checks;
use crate::reply;
use crate::reply::error::ApiResult;
use crate::request::params::{EXCLUDE, SERIALIZABLE};
use crate::request::{Request, media};
use bellwether_base::advice::AWAIT_PEERS;
use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use bellwether_node::session::ops::AlarmKind;
use bellwether_node::{Session, Status};

pub(crate) async fn live(request: &Request<'_>) -> ApiResult {
    let session = request.session;
    if checks::are_requested(request) {
        return checks::report(request, checks::LIVE).await;
    }
    Ok(match session.alive().await {
        Ok(()) => reply::text(StatusCode::OK, "ok\n".into()),
        Err(error) => reply::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    })
}

pub(crate) async fn ready(request: &Request<'_>) -> ApiResult {
    let session = request.session;
    if checks::are_requested(request) {
        return checks::report(request, checks::READY).await;
    }
    let json = media::accepts(request.headers, "application/json");
    let no_space = session.alarms().iter().any(|alarm| alarm.kind == AlarmKind::NoSpace);
    let caveat = no_space.then(|| if session.lacks_room() { NO_ROOM } else { NO_SPACE_ALARM });
    let caveat = caveat.or_else(|| (!session.absent_peers().is_empty()).then_some(AWAIT_PEERS));
    Ok(ready_reply(&session.status(), caveat, json))
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReadyReply<'a> {
    /// True if the node should get requests.
    ready: bool,
    /// Why the node is not ready, or a warning if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

/// The reason why a node that has just started is not ready.
pub const OPENING: &str =
    "this node still reads its data or repairs it, which takes minutes for a large store";
/// The answer of a node with little room left. The node is ready, because reads and deletes still work.
const NO_ROOM: &str = "writes that grow the data may be refused: the free disk space is below BELLWETHER_MIN_FREE_BYTES, or the store has nearly reached BELLWETHER_QUOTA_BACKEND_BYTES";
const NO_SPACE_ALARM: &str =
    "the alarm NOSPACE refuses writes that grow the data: `bellwether alarm disarm` clears it";

/// `caveat` names a limitation of a node that is ready.
fn ready_reply(status: &Status, caveat: Option<&str>, json: bool) -> Response<Body> {
    let stopping = status.draining.then_some("this node is stopping");
    let reason = stopping.or(status.not_ready.as_deref());
    let notes = [reason.or(caveat), status.warning.as_deref()];
    let notes = notes.into_iter().flatten().collect::<Vec<_>>().join("; ");
    readiness(reason.is_none(), Some(notes.as_str()).filter(|notes| !notes.is_empty()), json)
}

fn readiness(ready: bool, reason: Option<&str>, json: bool) -> Response<Body> {
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    match reason {
        _ if json => reply::json(code, &ReadyReply { ready, reason }),
        None => reply::text(code, "ok\n".into()),
        Some(why) if ready => reply::text(code, format!("ok, but {why}\n")),
        Some(why) => reply::text(code, format!("not ready: {why}\n")),
    }
}

/// The replies to health checks while the node still reads its data. `None` for all other paths.
pub(crate) fn while_opening(path: &str, headers: &HeaderMap) -> Option<Response<Body>> {
    match path.split('/').nth(1)? {
        "livez" => Some(reply::text(StatusCode::OK, "ok\n".into())),
        "readyz" => Some(readiness(false, Some(OPENING), media::accepts(headers, "application/json"))),
        "health" => Some(health_reply(OPENING)),
        _ => None,
    }
}

/// The reply to `/health`, in etcd's format.
#[derive(Serialize, JsonSchema)]
pub(crate) struct HealthReply<'a> {
    /// The string `true` or `false`.
    health: &'static str,
    /// Why the node is unhealthy. Empty if it is healthy.
    reason: &'a str,
}

/// Answers as etcd does. With `serializable=true`, the node is healthy if it can read its own data, also
/// without a leader. Supervisors ask for that, because a restart would not bring the leader back.
pub(crate) async fn health(request: &Request<'_>) -> ApiResult {
    let session = request.session;
    let excluded = request.all(EXCLUDE);
    let serializable = request.all(SERIALIZABLE).first() == Some(&"true");
    let alarms = session.alarms().into_iter().map(|alarm| alarm.kind.name());
    let reason = match alarms.filter(|name| !excluded.contains(name)).max() {
        Some(alarm) => format!("ALARM {alarm}"),
        None => why_unhealthy(session, serializable).await.unwrap_or_default(),
    };
    let metrics = &session.metrics().counts;
    let counter = if reason.is_empty() { &metrics.health_successes } else { &metrics.health_failures };
    counter.inc();
    Ok(health_reply(&reason))
}

async fn why_unhealthy(session: &Session, serializable: bool) -> Option<String> {
    if !serializable {
        let status = session.status();
        if status.draining {
            return status.not_ready;
        }
        if status.leader.is_none() {
            return Some("RAFT NO LEADER".to_owned());
        }
    }
    checks::read(session, serializable).await.err().map(|why| format!("RANGE ERROR:{why}"))
}

/// An empty reason means that the node is healthy.
fn health_reply(reason: &str) -> Response<Body> {
    let (code, health) = match reason {
        "" => (StatusCode::OK, "true"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "false"),
    };
    reply::json(code, &HealthReply { health, reason })
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct VersionReply {
    /// The version of etcd whose API the node implements.
    etcdserver: &'static str,
    /// The cluster version that is reported to etcd's clients.
    etcdcluster: &'static str,
    /// The same as `etcdcluster`.
    storage: &'static str,
    /// The node's version of Bellwether.
    bellwether: &'static str,
}

/// The versions of etcd's interface, for clients that check them first, and the version of Bellwether.
pub(crate) fn version() -> ApiResult {
    let (etcdserver, bellwether) = (ETCD_VERSION, env!("CARGO_PKG_VERSION"));
    Ok(reply::json(
        StatusCode::OK,
        &VersionReply {
            etcdserver,
            etcdcluster: ETCD_CLUSTER_VERSION,
            storage: ETCD_CLUSTER_VERSION,
            bellwether,
        },
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::handlers::observe::status::tests::example;
    use crate::reply::body_of;

    #[tokio::test]
    async fn says_why_not() {
        let ready = ready_reply(&example(), None, true);
        assert_eq!(ready.status(), StatusCode::OK);
        assert_eq!(body_of(ready).await, json!({"ready": true}));
        let waiting = Status { not_ready: Some("waiting for node-2".into()), ..example() };
        let reply = ready_reply(&waiting, None, true);
        assert_eq!(reply.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body_of(reply).await, json!({"ready": false, "reason": "waiting for node-2"}));
        assert_eq!(body_of(health_reply("")).await, json!({"health": "true", "reason": ""}));
        let unhealthy = health_reply("ALARM NOSPACE");
        assert_eq!(unhealthy.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(body_of(unhealthy).await, json!({"health": "false", "reason": "ALARM NOSPACE"}));
        let low = ready_reply(&example(), Some(NO_ROOM), true);
        assert_eq!(low.status(), StatusCode::OK);
        assert_eq!(body_of(low).await["reason"], json!(NO_ROOM));
        let stopping = Status { draining: true, ..example() };
        assert_eq!(ready_reply(&stopping, None, false).status(), StatusCode::SERVICE_UNAVAILABLE);
    }
}
