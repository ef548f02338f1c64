//! Sends the heavy requests of a case, all at once, and reports their results.
//!
//! Every client has its own connection, like a separate application. The first client uses the leader, and
//! the others use the following nodes in turn. The data of large replies is only counted, because the clients
//! share their cores with the servers.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bellwether_etcd_api::etcdserverpb::*;
use bellwether_load::Values;
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::etcd::{DELETE_RANGE, EncodedEvents, PUT, RANGE, REVOKE, WATCH};
use bellwether_load::target::{Address, Driver};
use bytes::Bytes;
use http::{Method, StatusCode};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::cases::{Case, HTTP_LIMIT, LARGE_VALUES, LIST_LIMIT, Request};
use super::fill::{END, Filled, PREFIX};

/// The time after which a request is given up.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A range from the key `\0` on.
const ALL_AS_JSON: &str = r#"{"key":"AA==","range_end":"AA=="}"#;

/// The results of a case's requests.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Responses {
    /// The time until the last client had its response or gave up.
    pub seconds: f64,
    pub clients: usize,
    /// Clients whose request was refused, and clients that gave up.
    pub failed: usize,
    pub first_error: Option<String>,
}

/// The first of the `nodes` must be the leader.
pub async fn send(case: Case, nodes: &[Address], filled: &Filled) -> Responses {
    let began = Instant::now();
    let mut clients = JoinSet::new();
    for (number, node) in nodes.iter().cycle().take(case.clients).enumerate() {
        let (node, filled) = (node.clone(), filled.clone());
        clients.spawn(async move {
            let answer = timeout(TIMEOUT, ask(case, node, number, filled)).await;
            answer.unwrap_or_else(|_| Err(anyhow!("no answer within {TIMEOUT:?}")))
        });
    }
    let ended = clients.join_all().await;
    let errors: Vec<_> = ended.into_iter().filter_map(Result::err).collect();
    Responses {
        seconds: began.elapsed().as_secs_f64(),
        clients: case.clients,
        failed: errors.len(),
        first_error: errors.first().map(|error| format!("{error:#}")),
    }
}

async fn ask(case: Case, node: Address, client: usize, filled: Filled) -> Result<()> {
    match case.request {
        Request::Range => range(&node, &case).await,
        Request::Count => count(&node, &case).await,
        Request::List => list(&node).await,
        Request::Delete => delete(&node, &case).await,
        Request::Revoke => revoke(&node, filled.lease).await,
        Request::LargeValues => write_large_values(&node, &filled.values, client).await,
        Request::CatchUp => catch_up(&node, &case).await,
        Request::HttpList => {
            over_http(&node, Method::GET, &format!("/v1/keys?prefix={PREFIX}&limit={HTTP_LIMIT}"), "").await
        }
        Request::JsonRange => over_http(&node, Method::POST, "/v3/kv/range", ALL_AS_JSON).await,
    }
}

async fn connect(node: &Address) -> Result<Channel> {
    Channel::open(node, Driver::Runtime).await
}

fn all() -> RangeRequest {
    RangeRequest { key: PREFIX.into(), range_end: END.into(), ..RangeRequest::default() }
}

async fn range(node: &Address, case: &Case) -> Result<()> {
    let bytes = connect(node).await?.count_reply(RANGE, &all()).await?;
    ensure!(bytes >= case.keys * case.value_bytes as u64, "only {bytes} bytes came");
    Ok(())
}

async fn count(node: &Address, case: &Case) -> Result<()> {
    let reply: RangeResponse =
        connect(node).await?.call(RANGE, &RangeRequest { count_only: true, ..all() }).await?;
    ensure!(reply.count as u64 == case.keys, "{} keys were counted", reply.count);
    Ok(())
}

async fn list(node: &Address) -> Result<()> {
    let reply: RangeResponse =
        connect(node).await?.call(RANGE, &RangeRequest { limit: LIST_LIMIT, ..all() }).await?;
    ensure!(reply.kvs.len() as i64 == LIST_LIMIT, "{} keys came", reply.kvs.len());
    Ok(())
}

async fn delete(node: &Address, case: &Case) -> Result<()> {
    let request = DeleteRangeRequest { key: PREFIX.into(), range_end: END.into(), prev_kv: false };
    let reply: DeleteRangeResponse = connect(node).await?.call(DELETE_RANGE, &request).await?;
    ensure!(reply.deleted as u64 == case.keys, "{} keys were deleted", reply.deleted);
    Ok(())
}

async fn revoke(node: &Address, lease: i64) -> Result<()> {
    let request = LeaseRevokeRequest { id: lease };
    connect(node).await?.call(REVOKE, &request).await
}

/// Writes all values, even after a refusal, as separate applications would.
async fn write_large_values(node: &Address, values: &Values, client: usize) -> Result<()> {
    let mut channel = connect(node).await?;
    let mut outcome = Ok(());
    for number in 0..LARGE_VALUES {
        let (key, value) = (format!("large/{client}/{number}").into(), values.get(number as u64).clone());
        let request = PutRequest { key, value, ..PutRequest::default() };
        outcome = outcome.and(channel.call(PUT, &request).await);
    }
    outcome
}

async fn catch_up(node: &Address, case: &Case) -> Result<()> {
    let (key, range_end) = (PREFIX.into(), END.into());
    let create = WatchCreateRequest { key, range_end, start_revision: 1, ..WatchCreateRequest::default() };
    let create = watch_request::RequestUnion::CreateRequest(create);
    let request = WatchRequest { request_union: Some(create) };
    let (_requests, mut replies) = connect(node).await?.stream(WATCH, &request).await?;
    let mut events = 0;
    while events < case.keys {
        let reply: EncodedEvents =
            replies.next().await?.with_context(|| format!("the watch ended after {events} events"))?;
        ensure!(!reply.canceled, "the watch was cancelled after {events} events");
        events += reply.events.len() as u64;
    }
    Ok(())
}

async fn over_http(node: &Address, method: Method, path: &str, body: &'static str) -> Result<()> {
    let reply = node.send(method, path, Bytes::from(body)).await?;
    let (status, body) = (reply.status(), reply.body());
    ensure!(status == StatusCode::OK, "{status}: {}", String::from_utf8_lossy(body));
    Ok(())
}
