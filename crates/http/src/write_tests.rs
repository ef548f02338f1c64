//! Walks the table of routes, and tries on every write what a handler could forget. A new route is tried without any
//! change here.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderMap, StatusCode};
use serde_json::Value;

use crate::Api;
use crate::reply::body_of;
use crate::request::Idempotency;
use crate::routes::{HTTP, HttpSurface, Route};
use bellwether_node::session::ops::{Put, UserChange};
use bellwether_node::session::{Session, WriteOptions};
use bellwether_node::testing::leading_node;
use bellwether_node::{Caller, Node};

const TIMEOUT: Duration = Duration::from_secs(30);
/// The lease in the examples of the table.
const LEASE: i64 = 0x77;

/// A node on which the example of each write would change something.
struct Scene {
    node: Node,
    api: Api,
}

fn writes() -> impl Iterator<Item = &'static HttpSurface> {
    HTTP.iter().filter(|surface| !surface.method.is_safe())
}

impl Scene {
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

    async fn send(&self, surface: &HttpSurface, header: (&str, &str)) -> (StatusCode, HeaderMap, Value) {
        let name = match surface.parameter() {
            None => "",
            Some("lease") => "77",
            Some("member") => "node-1",
            Some(_) => "a",
        };
        let (query, body) = match surface.route {
            Route::Revert => ("?prefix=a&revision=1&since=2", ""),
            Route::Proclaim => ("?lease=77", "1"),
            route => route.schema().example,
        };
        let request = http::Request::builder().method(&surface.method).header(header.0, header.1);
        let request = request.uri(format!("{}{name}{query}", surface.prefix())).body(Body::from(body));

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
    async fn is_refused(&self, surface: &HttpSurface, header: (&str, &str), status: u16) {
        let before = self.state().await;
        let (got, _, body) = self.send(surface, header).await;
        assert_eq!(
            (got.as_u16(), self.state().await),
            (status, before),
            "{:?}, {header:?}: {body}",
            surface.route
        );
    }
}

#[test]
fn every_write_is_declared_as_one() {
    for surface in HTTP {
        assert_eq!(
            surface.route.contract().supports.is_write,
            !surface.method.is_safe(),
            "{:?}",
            surface.route
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_under_a_false_condition() {
    for surface in writes() {
        let scene = Scene::for_route(surface.route).await;
        let status = if surface.route.contract().supports.conditions { 412 } else { 400 };
        scene.is_refused(surface, ("if-match", "\"999\""), status).await;
        scene.is_refused(surface, ("if-none-match", "*"), status).await;
        scene.is_refused(surface, ("if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT"), 400).await;
        scene.is_refused(surface, ("x-bellwether-cluster", "0123456789abcdef"), 410).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_twice_with_one_idempotency_key() {
    let key = ("idempotency-key", "k");
    for surface in writes() {
        let (route, scene) = (surface.route, Scene::for_route(surface.route).await);
        let idempotency = route.contract().supports.idempotency;
        if idempotency == Idempotency::Refused {
            scene.is_refused(surface, key, 400).await;
            continue;
        }

        let before = scene.state().await;
        let (status, _, first) = scene.send(surface, key).await;
        let after = scene.state().await;
        assert_eq!(status, 200, "{route:?}: {first}");
        assert!(
            after != before || matches!(route, Route::RenewLease | Route::RenewLock),
            "{route:?} does nothing"
        );

        let (status, headers, mut second) = scene.send(surface, key).await;
        if matches!(route, Route::AcquireLock | Route::Campaign) {
            // A repetition takes over the place of the first request by writing its key again.
            assert!(scene.state().await.ends_with(after.split_once(',').expect("a revision").1), "{route:?}");
            second["revision"] = first["revision"].clone();
        } else {
            assert_eq!(scene.state().await, after, "{route:?}");
            let is_marked = idempotency == Idempotency::Replayed && route != Route::Proclaim;
            assert_eq!(headers.contains_key("idempotent-replay"), is_marked, "{route:?}");
        }
        assert_eq!((status, second), (StatusCode::OK, first), "{route:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_made_for_a_user_without_permissions() {
    // Any user may have a lease, and a diagnosis only reads its own body.
    for surface in writes().filter(|surface| !matches!(surface.route, Route::GrantLease | Route::Diagnosis)) {
        let scene = Scene::for_route(surface.route).await;
        let user =
            |name: &str| UserChange::AddUser { name: name.to_owned(), password: Some("secret".to_owned()) };
        let root = UserChange::GrantRole { user: "root".to_owned(), role: "root".to_owned() };
        for change in [user("root"), user("ann"), root, UserChange::Enable] {
            scene.session().change_users(change, WriteOptions::committed(TIMEOUT)).await.expect("changed");
        }

        scene.is_refused(surface, ("authorization", "Basic YW5uOnNlY3JldA=="), 403).await;
        scene.is_refused(surface, ("accept", "*/*"), 401).await;
    }
}
