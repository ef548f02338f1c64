//! Sends every request that a node serves, once for each kind of user. The table in `permissions.md` shows
//! which user may do what.
//!
//! The test walks the tables of routes and calls. It fails if a new entry needs a request that is missing here.
//! `TEST_BLESS=1` rewrites the table in the page: read the difference.

use std::fmt::Write as _;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::BodyExt;
use hyper::body::Frame;
use prost::Message;
use tower::ServiceExt;

use super::Protocols;
use crate::routes::CALLS;
use bellwether_api::admission::LongCalls;
use bellwether_api::policy::{AccessLevel, Call, Limit};
use bellwether_api::working_memory::Need;
use bellwether_etcd_api::etcdserverpb::RangeRequest;
use bellwether_http::routes::{HTTP, LAB_PREFIX, RouteSpec};
use bellwether_node::session::ops::{KeyRange, PageLimit, Permission, PermissionKind, UserChange};
use bellwether_node::session::{KeysSize, ReadOptions, Session, WriteOptions};
use bellwether_node::testing::leading_node;
use bellwether_node::{Caller, Node};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/protocols/permissions.md");
/// The marks around the table in the page.
const BEGIN: &str = "<!-- who may what -->\n";
const END: &str = "<!-- end -->\n";
/// Longer than any response takes, except for a stream that does not end.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The callers, which are the columns of the table. `reads`, `writes` and `both` may read, write, or do both
/// with the keys in [`RANGES`].
const CALLERS: [&str; 6] = ["nobody", "user", "reads", "writes", "both", "root"];
/// The keys of the requests: those from `a` up to `b`, and the places in the queues of all locks and an election.
const RANGES: [(&str, &str); 3] = [("a", "b"), ("locks/", "locks0"), ("elections/a/", "elections/a0")];

/// The bodies of requests that need one. All other requests are empty.
const BODIES: &[(&str, &str)] = &[
    ("KV/Range", r#"{"key":"YQ=="}"#),
    ("KV/Put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("KV/DeleteRange", r#"{"key":"YQ=="}"#),
    (
        "KV/Txn",
        r#"{"compare":[{"key":"YQ==","target":"VERSION"}],"success":[{"request_put":{"key":"YQ=="}}]}"#,
    ),
    ("KV/Compact", r#"{"revision":"1"}"#),
    ("Watch/Watch", r#"{"create_request":{"key":"YQ=="}}"#),
    ("Lease/LeaseGrant", r#"{"TTL":"100"}"#),
    ("Lease/LeaseRevoke", r#"{"ID":"77"}"#),
    ("Lease/LeaseKeepAlive", r#"{"ID":"77"}"#),
    ("Lease/LeaseTimeToLive", r#"{"ID":"77","keys":true}"#),
    ("Lock/Lock", r#"{"name":"YQ==","lease":"77"}"#),
    ("Lock/Unlock", r#"{"key":"YQ=="}"#),
    ("Election/Campaign", r#"{"name":"YS9l","lease":"77"}"#),
    ("Election/Proclaim", r#"{"leader":{"name":"YQ==","key":"YQ==","rev":"1","lease":"77"}}"#),
    ("Election/Leader", r#"{"name":"YQ=="}"#),
    ("Election/Observe", r#"{"name":"YQ=="}"#),
    ("Election/Resign", r#"{"leader":{"name":"YQ==","key":"YQ==","rev":"1","lease":"77"}}"#),
    ("Maintenance/Alarm", r#"{"action":"DEACTIVATE","alarm":"NOSPACE"}"#),
    ("Auth/Authenticate", r#"{"name":"user","password":"user's secret"}"#),
    ("Auth/UserAdd", r#"{"name":"root","password":"root"}"#),
    ("Auth/UserGet", r#"{"name":"user"}"#),
    ("Auth/RoleGet", r#"{"role":"user"}"#),
    ("Auth/RoleGrantPermission", r#"{"name":"nobody","perm":{"key":"YQ=="}}"#),
];

async fn change(session: &Session, change: UserChange) {
    let options = WriteOptions::committed(TIMEOUT);
    session.change_users(change, options).await.expect("changed");
}

fn password(name: &str) -> String {
    format!("{name}'s secret")
}

/// Adds the users in [`CALLERS`] and turns authentication on.
async fn enable_auth(node: &Node) {
    let session = node.session(Caller::Anybody);
    let grants = [
        ("reads", PermissionKind::Read),
        ("writes", PermissionKind::Write),
        ("both", PermissionKind::ReadWrite),
    ];
    for name in CALLERS.into_iter().skip(1) {
        let (user, role) = (name.to_owned(), name.to_owned());
        change(&session, UserChange::AddUser { name: user.clone(), password: Some(password(name)) }).await;
        change(&session, UserChange::AddRole(role.clone())).await;
        let kind = grants.iter().find(|(role, _)| *role == name).map(|(_, kind)| *kind);
        for (kind, (key, end)) in kind.into_iter().flat_map(|kind| RANGES.map(|range| (kind, range))) {
            let permission = Permission { kind: kind.into(), key: key.into(), range_end: end.into() };
            change(&session, UserChange::GrantPermission { role: role.clone(), permission }).await;
        }
        change(&session, UserChange::GrantRole { user, role }).await;
    }
    change(&session, UserChange::Enable).await;
}

/// Sends a request, and returns the status and the first part of the reply. `None` means that the request
/// still waits.
async fn send(router: &Router, caller: &str, asked: &TestRequest) -> Option<(u16, String)> {
    let mut request = Request::builder().method(&asked.method).uri(&asked.path);
    if let Some(grpc) = asked.grpc {
        request = request.header(header::CONTENT_TYPE, grpc);
    }
    if caller != "nobody" {
        let basic = BASE64_STANDARD.encode(format!("{caller}:{}", password(caller)));
        request = request.header(header::AUTHORIZATION, format!("Basic {basic}"));
    }
    let request = request.body(Body::from(asked.body.clone())).expect("a request");
    let answer = async {
        let Ok(reply) = router.clone().oneshot(request).await;
        let status = reply.status().as_u16();
        let message = reply.headers().get("grpc-message").and_then(|text| text.to_str().ok());
        let message = message.unwrap_or_default().replace("%20", " ");
        let mut body = reply.into_body();
        let first = match body.frame().await.and_then(Result::ok).map(Frame::into_data) {
            Some(Ok(data)) => String::from_utf8_lossy(&data).into_owned(),
            Some(Err(trailers)) => format!("{:?}", trailers.trailers_ref()).replace("%20", " "),
            None => String::new(),
        };
        (status, message + &first)
    };
    tokio::time::timeout(TIMEOUT, answer).await.ok()
}

/// Says whether the node lets this caller make the request. A refusal for any reason other than the caller
/// counts as "yes".
async fn ask(protocols: &Protocols, caller: &str, asked: &TestRequest) -> &'static str {
    // A request that still waits was accepted.
    let Some((status, text)) = send(&protocols.router, caller, asked).await else { return "yes" };
    // CVE-2021-28235: a page of etcd showed the passwords of other users. Only a backup contains secrets, and
    // only root may read a backup.
    let is_backup = asked.path.to_lowercase().trim_end_matches("/changes").ends_with("/snapshot");
    let tells = text.contains("'s secret") || text.contains("$argon2");
    assert!(is_backup || !tells, "{}: {text}", asked.path);
    let refusals =
        ["user name is empty", "permission denied", "invalid auth token", "Unauthorized", "Forbidden"];
    match status {
        501 => "not served",
        401 | 403 => "–",
        _ if refusals.iter().any(|refusal| text.contains(refusal)) => "–",
        _ => "yes",
    }
}

struct TestRequest {
    method: Method,
    path: String,
    body: Bytes,
    /// The content type of a gRPC request. `None` means JSON.
    grpc: Option<&'static str>,
}

/// The request for a call, over JSON if the gateway serves the call. Calls between members are left out,
/// because members identify themselves in another way.
fn request_of_call(call: &Call) -> Option<TestRequest> {
    if call.name.starts_with("bellwether.peer") {
        return None;
    }
    let body = BODIES.iter().find(|(name, _)| call.name.ends_with(name)).map_or("{}", |(_, body)| body);
    let asked = |path, body, grpc| TestRequest { method: Method::POST, path, body, grpc };
    Some(match call.json.first() {
        Some(path) => asked((*path).to_owned(), body.into(), None),
        None => {
            let is_range = call.name.ends_with("RangeStream");
            let message = if is_range {
                RangeRequest { key: "a".into(), ..Default::default() }.encode_to_vec()
            } else {
                vec![]
            };
            let frame = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
            asked(format!("/{}", call.name), frame.into(), Some("application/grpc"))
        }
    })
}

fn request_of(surface: &RouteSpec) -> TestRequest {
    let last = match surface.parameter() {
        None => "",
        Some("key" | "name") if !surface.path.starts_with(LAB_PREFIX) => "a",
        Some("lease") => "77",
        Some(_) => "ping",
    };
    let (query, body) = surface.route.schema().example;
    let path = format!("{}{last}{query}", surface.prefix());
    TestRequest { method: surface.method.clone(), path, body: body.into(), grpc: None }
}

/// Fails if the session enforces a different access level than the tables of routes and calls declare. `verdicts` has
/// one entry for each of [`CALLERS`].
fn check_access_level(name: &str, right: AccessLevel, verdicts: &[&str]) {
    let is_open = verdicts.first() == Some(&"yes");
    let is_for_root = verdicts.iter().filter(|verdict| **verdict == "yes").count() == 1;
    let agrees = match right {
        AccessLevel::None => is_open,
        AccessLevel::Read | AccessLevel::Write => !is_open && !is_for_root,
        AccessLevel::Root | AccessLevel::RootToChange | AccessLevel::Member => is_for_root,
    };
    assert!(agrees, "{name} needs {right:?} in the table, but these callers may do it: {verdicts:?}");
}

#[tokio::test(start_paused = true)]
async fn every_route_and_call_checks_permissions() {
    let node = leading_node().await;
    let protocols = Protocols::new(&node);
    enable_auth(&node).await;
    let http = HTTP.iter().map(|surface| {
        (format!("{} {}", surface.method, surface.path), surface.terms.right, request_of(surface))
    });
    let calls = CALLS
        .iter()
        .filter_map(|call| Some((call.name.to_owned(), call.terms.right, request_of_call(call)?)));
    let mut table = format!("| asks for | {} |\n|---|---|---|---|---|---|---|\n", CALLERS.join(" | "));
    for (name, right, asked) in http.chain(calls) {
        // A user sees a lease only with read permission on its keys. So the leases of earlier requests must have
        // expired.
        if name.ends_with("LeaseLeases") {
            tokio::time::sleep(TIMEOUT).await;
        }
        let mut verdicts = Vec::new();
        for caller in CALLERS {
            verdicts.push(ask(&protocols, caller, &asked).await);
            if !node.session(Caller::Anybody).auth_enabled() {
                change(&node.session(Caller::Anybody), UserChange::Enable).await;
            }
        }
        if verdicts.iter().all(|verdict| *verdict == "not served") {
            continue;
        }
        check_access_level(&name, right, &verdicts);
        writeln!(table, "| `{name}` | {} |", verdicts.join(" | ")).expect("a string");
    }
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let (before, rest) = page.split_once(BEGIN).expect("a begin");
    let (shown, after) = rest.split_once(END).expect("an end");
    if std::env::var_os("TEST_BLESS").is_some_and(|value| value == "1") {
        std::fs::write(PAGE, format!("{before}{BEGIN}{table}{END}{after}")).expect("written");
    } else {
        assert_eq!(shown, table, "TEST_BLESS=1 writes permissions.md anew");
    }
}

#[tokio::test(start_paused = true)]
async fn a_login_is_enough_to_list_the_alarms() {
    let node = leading_node().await;
    let protocols = Protocols::new(&node);
    enable_auth(&node).await;
    let path = "/v3/maintenance/alarm".to_owned();
    let list = TestRequest { method: Method::POST, path, body: "{}".into(), grpc: None };
    assert_eq!(ask(&protocols, "nobody", &list).await, "–");
    assert_eq!(ask(&protocols, "user", &list).await, "yes");
}

#[tokio::test(start_paused = true)]
async fn every_long_call_counts_against_the_long_call_limit() {
    let node = leading_node().await;
    let long_calls = LongCalls::of(&node);
    let router = Protocols::limited_by(&node, long_calls.clone()).router;
    let _taken: Vec<_> = std::iter::from_fn(|| long_calls.enter().ok()).collect();
    let is_long = |limit| limit == Limit::LongCalls;
    let http = HTTP.iter().filter(|surface| is_long(surface.terms.limit)).map(request_of);
    let calls = CALLS.iter().filter(|call| is_long(call.terms.limit)).filter_map(request_of_call);
    for asked in http.chain(calls) {
        let (status, text) = send(&router, "nobody", &asked).await.expect("an answer");
        // A stream says that it timed out, so that etcd's clients open it again.
        assert!(status == 429 || text.contains("request timed out"), "{}: {status} {text}", asked.path);
    }
}

/// Limit of the memory for a request that waits. Each request has its own state, which moves a few times on
/// its way.
const MAX_STATE_BYTES: usize = 4096;

#[tokio::test(start_paused = true)]
async fn the_future_of_a_request_is_small() {
    let protocols = Protocols::new(&leading_node().await);
    let call = Request::post("/etcdserverpb.KV/Put").body(Body::empty()).expect("a request");
    let call = protocols.kv.clone().dispatch(call);
    assert!(size_of_val(&call) <= MAX_STATE_BYTES, "{} bytes a call", size_of_val(&call));
    let request = Request::put("/key/k").body(Body::empty()).expect("a request");
    let request = protocols.keys.clone().dispatch(request);
    assert!(size_of_val(&request) <= MAX_STATE_BYTES, "{} bytes a request", size_of_val(&request));
}

#[tokio::test(start_paused = true)]
async fn a_reader_of_changes_is_authorized_for_each_page() {
    let node = leading_node().await;
    let session = node.session(Caller::Anybody);
    let options = ReadOptions::newest(false, Duration::from_secs(5));
    let mut changes = session.changes(KeyRange::default(), 1, options).await.expect("anybody may read");
    let page = || PageLimit { rows: 1, bytes: 1 };
    assert!(changes.read(page()).is_ok());

    let root = || "root".to_owned();
    change(&session, UserChange::AddUser { name: root(), password: Some(root()) }).await;
    change(&session, UserChange::GrantRole { user: root(), role: root() }).await;
    change(&session, UserChange::Enable).await;
    assert!(changes.read(page()).is_err());
}

#[tokio::test(start_paused = true)]
async fn releases_that_wait_for_a_quorum_hold_up_no_local_read() {
    let node = leading_node().await;
    let Protocols { router, budgets, .. } = Protocols::new(&node);
    let status = async |method: Method, target: &str, body: String| {
        let request = Request::builder().method(method).uri(target).body(Body::from(body));
        router.clone().oneshot(request.expect("a request")).await.expect("infallible").status()
    };
    let keys = Vec::from_iter((0..500).map(|key| format!(r#""{key}":1"#)));
    let release = || status(Method::PUT, "/v1/tree/app/", format!("{{{}}}", keys.join(",")));
    assert_eq!(release().await, 200);

    // Such releases hold all of their memory.
    let take = || budgets.with_quorum.try_reserve(Need::of(KeysSize { keys: 100, bytes: 0 }));
    let _modest: Vec<_> = std::iter::from_fn(take).collect();
    let _large =
        budgets.with_quorum.try_reserve(Need::of(KeysSize { keys: 1 << 20, bytes: 0 })).expect("alone");
    assert_eq!(release().await, 429);

    let sorted = r#"{"key":"YXBwLw==","range_end":"YXBwMA==","sort_target":"MOD","serializable":true}"#;
    for (method, target, body) in [
        (Method::GET, "/v1/tree/app/?consistency=local", String::new()),
        (Method::GET, "/v1/keys?prefix=app/&limit=500&consistency=local", String::new()),
        (Method::POST, "/v3/kv/range", sorted.to_owned()),
        (Method::POST, "/v3/kv/txn", format!(r#"{{"success":[{{"request_range":{sorted}}}]}}"#)),
    ] {
        assert_eq!(status(method, target, body).await, 200, "{target}");
    }
}
