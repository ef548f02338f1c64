//! Walks the table of routes, and tries on every write what a handler could forget. A new route is tried without any
//! change here.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::Api;
use crate::reply::body_of;
use crate::request::Idempotency;
use crate::routes::{HTTP, Route, RouteSpec};
use bellwether_node::session::ops::{Put, UserChange};
use bellwether_node::session::{Session, WriteOptions};
use bellwether_node::testing::leading_node;
use bellwether_node::{Caller, Node};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The lease in the examples of the table.
const LEASE: i64 = 0x77;

/// A node on which the example of each write would change something.
struct Fixture {
    node: Node,
    api: Api,
}

fn writes() -> impl Iterator<Item = &'static RouteSpec> {
    HTTP.iter().filter(|spec| !spec.method.is_safe())
}

impl Fixture {
    async fn for_route(route: Route) -> Self {
        let node = leading_node().await;
        let (session, options) = (node.session(Caller::Anybody), WriteOptions::committed(TIMEOUT));
        session.grant_lease(Some(LEASE), 600, options).await.expect("granted");
        let put = Put { key: "a".into(), value: "1".into(), ..Put::default() };
        session.put(put, None, options).await.expect("written");
        if !matches!(route, Route::AcquireLock | Route::Campaign) {
            for queue in ["locks/a", "elections/a"] {
                session.line_up(queue.as_bytes(), LEASE, "0".into(), TIMEOUT).await.expect("held");
            }
        }
        Self { api: Api::of(&node), node }
    }

    fn session(&self) -> Session {
        self.node.session(Caller::Anybody)
    }

    async fn send(&self, spec: &RouteSpec, header: (&str, &str)) -> (StatusCode, HeaderMap, Value) {
        let name = match spec.parameter() {
            None => "",
            Some("lease") => "77",
            Some("member") => "node-1",
            Some(_) => "a",
        };
        let (query, body) = match spec.route {
            Route::Revert => ("?prefix=a&revision=1&since=2", ""),
            Route::Proclaim => ("?lease=77", "1"),
            route => route.schema().example,
        };
        let request = http::Request::builder().method(&spec.method).header(header.0, header.1);
        let request = request.uri(format!("{}{name}{query}", spec.prefix())).body(Body::from(body));

        let reply = self.api.clone().dispatch(request.expect("a request")).await;
        (reply.status(), reply.headers().clone(), body_of(reply).await)
    }

    /// Everything that a write can change, apart from the deadlines of leases.
    async fn state(&self) -> String {
        let session = self.session();
        let options = bellwether_node::session::ReadOptions::newest(false, TIMEOUT);
        let pace = bellwether_api::long_reads::LongReadQueue::default();
        let leases = session.leases(&pace, options).await.map(|(_, ids)| ids.len()).ok();
        let (stats, members) = (session.stats(), session.status().members.len());
        format!(
            "revision {}, compacted {}, {leases:?} leases, {members} members",
            stats.revision, stats.compacted
        )
    }

    /// Sends a request that must be refused with this status, and must change nothing.
    async fn is_refused(&self, spec: &RouteSpec, header: (&str, &str), status: u16) {
        let before = self.state().await;
        let (got, _, body) = self.send(spec, header).await;
        assert_eq!(
            (got.as_u16(), self.state().await),
            (status, before),
            "{:?}, {header:?}: {body}",
            spec.route
        );
    }
}

#[test]
fn every_write_is_declared_as_one() {
    for spec in HTTP {
        assert_eq!(spec.route.contract().supports.is_write, !spec.method.is_safe(), "{:?}", spec.route);
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_under_a_false_condition() {
    for spec in writes() {
        let fixture = Fixture::for_route(spec.route).await;
        let status = if spec.route.contract().supports.conditions { 412 } else { 400 };
        fixture.is_refused(spec, ("if-match", "\"999\""), status).await;
        fixture.is_refused(spec, ("if-none-match", "*"), status).await;
        fixture.is_refused(spec, ("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT"), 400).await;
        fixture.is_refused(spec, ("x-bellwether-cluster", "0123456789abcdef"), 410).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_twice_with_one_idempotency_key() {
    let key = ("idempotency-key", "k");
    for spec in writes() {
        let (route, fixture) = (spec.route, Fixture::for_route(spec.route).await);
        let idempotency = route.contract().supports.idempotency;
        if idempotency == Idempotency::Refused {
            fixture.is_refused(spec, key, 400).await;
            continue;
        }

        let before = fixture.state().await;
        let (status, _, first) = fixture.send(spec, key).await;
        let after = fixture.state().await;
        assert_eq!(status, 200, "{route:?}: {first}");
        assert!(
            after != before || matches!(route, Route::RenewLease | Route::RenewLock),
            "{route:?} does nothing"
        );

        let (status, headers, mut second) = fixture.send(spec, key).await;
        if matches!(route, Route::AcquireLock | Route::Campaign) {
            // A retry takes over the queue entry of the first request by writing its key again.
            assert!(
                fixture.state().await.ends_with(after.split_once(',').expect("a revision").1),
                "{route:?}"
            );
            second["revision"] = first["revision"].clone();
        } else {
            assert_eq!(fixture.state().await, after, "{route:?}");
            let is_marked = idempotency == Idempotency::Replayed && route != Route::Proclaim;
            assert_eq!(headers.contains_key("idempotent-replay"), is_marked, "{route:?}");
        }
        assert_eq!((status, second), (StatusCode::OK, first), "{route:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_for_a_user_without_permissions() {
    // Any user may have a lease, and a diagnosis only reads its own body.
    for spec in writes().filter(|spec| !matches!(spec.route, Route::GrantLease | Route::Diagnosis)) {
        let fixture = Fixture::for_route(spec.route).await;
        let user =
            |name: &str| UserChange::AddUser { name: name.to_owned(), password: Some("secret".to_owned()) };
        let root = UserChange::GrantRole { user: "root".to_owned(), role: "root".to_owned() };
        for change in [user("root"), user("ann"), root, UserChange::Enable] {
            fixture.session().change_users(change, WriteOptions::committed(TIMEOUT)).await.expect("changed");
        }

        fixture.is_refused(spec, ("authorization", "Basic YW5uOnNlY3JldA=="), 403).await;
        fixture.is_refused(spec, ("accept", "*/*"), 401).await;
    }
}
