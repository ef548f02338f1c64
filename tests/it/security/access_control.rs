//! Nobody gets in, whatever state a node is in: every route and call, from callers who may not use them.

mod requests;

use std::collections::BTreeSet;

use bellwether_api::policy::AccessLevel;
use bellwether_testkit::in_every_state;
use bellwether_testkit::states::{NODE, Scenario, State, as_root};
use serde_json::{Value, json};

use self::requests::{Attempt, Caller, LEASE, Response, VICTIM, all_attempts};
use crate::security::users::{base64, call, enable_auth, log_in};
use crate::support::{
    Cluster, Etcd, ProxiedCluster, Request, Route, WAIT_TIMEOUT, as_user, basic_login, bellwether,
    eventually, exclusive, free_ports, output_text,
};

/// Both are a key and a value. The first is written before authentication is on, and the second after a user with
/// the role root was deleted while the node was in its state.
const SECRET: &str = "a/only-for-root";
const LATER_SECRET: &str = "a/written-later";

/// The parts of a body that say that a stream, or a call over JSON, was refused.
const REFUSALS: [&str; 5] =
    ["user name is empty", "invalid auth token", "permission denied", r#""code":14"#, r#""code":16"#];

in_every_state!(nobody_gets_in);

async fn nobody_gets_in(state: State) {
    let _exclusive = exclusive().await;
    let Some(scenario) = Scenario::start(state, &[("REQUEST_TIMEOUT_MS", "3000")]).await else { return };
    let cluster = scenario.cluster();
    let port = cluster.port(NODE);
    let attempts = all_attempts(&format!("http://127.0.0.1:{}", free_ports(1)[0]));
    protect(cluster).await;
    let mut callers = vec![
        Caller::new("anonymous", None, &attempts),
        Caller::new("restricted", Some(basic_login("restricted", "restricted")), &attempts),
        Caller::new("deleted", Some(log_in(cluster, "deleted").await), &attempts),
    ];
    let outdated_token = log_in(cluster, "outdated").await;
    manage(cluster, "auth/user/delete", json!({"name": "deleted"})).await;
    let before = protected_state(cluster).await;

    scenario.enter().await;
    if state.others_serve() {
        // A node that misses this deletion still obeys the user, but only about itself and the data that it has.
        manage(cluster, "auth/user/delete", json!({"name": "outdated"})).await;
        write(cluster, LATER_SECRET, LATER_SECRET).await;
        let about_the_cluster = Vec::from_iter(attempts.iter().filter(|it| !is_local(it)).cloned());
        callers.push(Caller::new("outdated", Some(outdated_token), &about_the_cluster));
    }

    // The first requests are answered within the state, and those of the second round wait while it ends.
    for caller in &mut callers {
        assert!(caller.send_all(port).await || state == State::Stopping, "the port is open");
    }
    if state != State::Stopping {
        cluster.get(NODE, "/livez").await.expect(200);
        for caller in &callers[..3] {
            for (attempt, response) in caller.responses().await {
                assert!(response.status.is_some(), "{} got no response to {attempt:?}", caller.name);
            }
        }
    }
    for caller in &mut callers {
        caller.send_all(port).await;
    }
    scenario.leave().await;

    let mut breaches = BTreeSet::new();
    let after = protected_state(cluster).await;
    for caller in &callers {
        let responses = caller.responses().await;
        breaches.extend(responses.iter().filter_map(|(attempt, it)| breach(caller.name, attempt, it)));
    }
    assert!(breaches.is_empty(), "{breaches:#?}");
    assert_eq!(before, after);
}

/// The counterpart: the same requests find the secrets if root sends them.
#[tokio::test(flavor = "multi_thread")]
async fn the_requests_reach_protected_data() {
    let cluster = Cluster::started(3, &[]).await;
    protect(&cluster).await;
    let reads = [
        "/key/a",
        "/v1/keys",
        "/v1/leases/77",
        "/v1/snapshot/changes",
        "/etcdserverpb.KV/Range",
        "/v3/election/leader",
    ];
    let mut attempts = all_attempts(&cluster.url(0));
    attempts
        .retain(|it| reads.contains(&it.target.as_str()) && !["PUT", "DELETE"].contains(&it.method.as_str()));

    let mut root = Caller::new("root", Some(basic_login("root", "root")), &attempts);
    assert!(root.send_all(cluster.port(0)).await && attempts.len() >= reads.len());
    for (attempt, response) in root.responses().await {
        assert!(shows(&response, SECRET) || shows(&response, "$argon2"), "{attempt:?}: {response:?}");
        assert!(!is_refusal(&response), "{attempt:?}");
    }
}

/// Writes the secrets, and turns authentication on.
async fn protect(cluster: &Cluster) {
    manage(cluster, "lease/grant", json!({"ID": LEASE, "TTL": "10000"})).await;
    for key in ["a", SECRET, "locks/a/77", "elections/a/77"] {
        write(cluster, key, SECRET).await;
    }
    let users = ["restricted", "deleted", "outdated", VICTIM].map(|name| (name, "READWRITE", "own/", "own0"));
    enable_auth(cluster, &users).await;
    for user in ["deleted", "outdated"] {
        manage(cluster, "auth/user/grant", json!({"user": user, "role": "root"})).await;
    }
}

async fn manage(cluster: &Cluster, path: &str, body: Value) -> Value {
    let mut reply = call(cluster, 0, "root", path, body).await.expect(200).json();
    reply["header"].take();
    reply
}

async fn write(cluster: &Cluster, key: &str, value: &str) {
    manage(cluster, "kv/put", json!({"key": base64(key), "value": base64(value), "lease": LEASE})).await;
}

/// Everything that one of the requests would change. [`Scenario::leave`] checks the members.
async fn protected_state(cluster: &Cluster) -> Vec<Value> {
    let keys = json!({"key": "AA==", "range_end": base64("scenario/")});
    let mut keys = manage(cluster, "kv/range", keys).await["kvs"].take();
    keys.as_array_mut().expect("keys").retain(|kv| kv["key"] != base64(LATER_SECRET));

    cluster.ask_until(NODE, as_user(Request::get("/key/own/a?consistency=linearizable"), VICTIM), 404).await;
    vec![
        keys,
        manage(cluster, "auth/status", json!({})).await["enabled"].take(),
        manage(cluster, "auth/user/get", json!({"name": VICTIM})).await,
        manage(cluster, "auth/role/get", json!({"role": VICTIM})).await,
        manage(cluster, "maintenance/alarm", json!({})).await,
    ]
}

fn is_local(attempt: &Attempt) -> bool {
    ["/v1/lab/", "/v1/resolve"].iter().any(|prefix| attempt.target.starts_with(prefix))
}

fn breach(caller: &str, attempt: &Attempt, response: &Response) -> Option<String> {
    let secrets: &[_] =
        if caller == "outdated" { &[LATER_SECRET] } else { &[SECRET, LATER_SECRET, "$argon2"] };
    let must_be_refused = match (caller, attempt.level) {
        (_, AccessLevel::None) | ("outdated", _) => false,
        ("restricted", level) => matches!(level, AccessLevel::Root | AccessLevel::Member),
        _ => true,
    };

    let Attempt { method, target, .. } = attempt;
    if let Some(secret) = secrets.iter().find(|secret| shows(response, secret)) {
        return Some(format!("{method} {target} shows {secret} to {caller}"));
    }
    (must_be_refused && !is_refusal(response)).then(|| {
        let body = String::from_utf8_lossy(&response.body);
        let message = response.headers.get("grpc-message");
        format!("{method} {target} lets {caller} in: {:?} {message:?} {body:.200}", response.status)
    })
}

fn shows(response: &Response, secret: &str) -> bool {
    let text = format!("{:?}{}", response.headers, String::from_utf8_lossy(&response.body));
    text.contains(secret) || text.contains(&base64(secret))
}

/// Whether the caller was denied, or the node was unavailable. Any other error comes from behind the check.
fn is_refusal(response: &Response) -> bool {
    let text =
        format!("{:?}{}", response.headers, String::from_utf8_lossy(&response.body)).replace("%20", " ");
    let code = response.headers.get("grpc-status").map(|code| tonic::Code::from_bytes(code.as_bytes()));
    let is_unavailable = matches!(code, Some(tonic::Code::Unavailable | tonic::Code::Unimplemented));
    matches!(response.status, None | Some(401 | 403 | 503 | 504))
        || (is_unavailable && response.body.is_empty())
        || REFUSALS.iter().any(|refusal| text.contains(refusal))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_does_not_turn_authentication_off_and_root_logs_in_without_a_quorum() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
    enable_auth(&cluster, &[]).await;
    cluster.ask_until(0, Request::get("/key/a"), 401).await;
    (0..3).for_each(|i| cluster.kill9(i));

    cluster.start(0).await;
    let read = Request::get("/key/a?consistency=stale");
    cluster.ask(0, read.clone()).await.expect(401);
    cluster.ask(0, read.header("authorization", log_in(&cluster, "root").await)).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_asks_for_a_later_login_and_shows_its_progress() {
    let scenario = Scenario::start(State::ReceivingSnapshot, &[]).await.expect("it needs nothing special");
    let cluster = scenario.cluster();
    enable_auth(cluster, &[]).await;
    scenario.enter().await;

    let login = json!({"name": "root", "password": "root"});
    call(cluster, NODE, "", "auth/authenticate", login).await.expect(503);
    let refusal = cluster.ask(NODE, as_root(Request::get("/v1/facts"))).await.expect(503).text();
    assert!(refusal.contains("receives its data"), "{refusal}");

    // `isSafeRetryMutableRPC` of etcd's Go client wants this code and message.
    let etcd = Etcd::at(cluster, NODE);
    for refusal in [etcd.log_in("root", "root").await.err(), etcd.put("a", "1", 0).await.err()] {
        let refusal = refusal.expect("it does not know the users");
        assert_eq!(
            (refusal.code(), refusal.message()),
            (tonic::Code::Unavailable, "there is no connection available")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_says_what_a_node_without_a_cluster_waits_for() {
    let cluster = Cluster::new(3, &[]);
    cluster.start(0).await;
    cluster.wait_text(0, "/readyz", "waiting for").await;
    let report = output_text(&bellwether(&["doctor", "--endpoint", &cluster.url(0)]));
    assert!(report.contains("node-1 is not ready") && report.contains(&cluster.url(1)), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joining_node_hides_the_keys_from_before_authentication_was_on() {
    let nodes = ProxiedCluster::start(Cluster::new(3, &[]), Route::default(), Some(1000)).await;
    let cluster = &nodes.cluster;
    cluster.wait_leader().await;
    for _ in 0..20 {
        cluster.put(0, "/key/a?forward=true", &json!("x".repeat(500_000)).to_string()).await.expect(200);
    }
    enable_auth(cluster, &[]).await;

    cluster.kill9(NODE);
    cluster.wipe(NODE);
    nodes.proxies[NODE].set(Route { bytes_per_second: Some(1e6), ..Route::default() });
    nodes.start_node(NODE).await;
    let status = eventually(WAIT_TIMEOUT, || async {
        cluster
            .status(NODE)
            .await
            .and_then(|it| if it["totalKeys"] == 1 { Ok(it) } else { Err(it.to_string()) })
    });
    let status = status.await;
    assert!(status["revision"].as_u64() < Some(21) && status["keys"] == json!([]), "{status}");
    cluster.get(NODE, "/key/a?consistency=stale").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_crashes_while_it_is_fenced_keeps_its_users() {
    let cluster = Cluster::started(3, &[]).await;
    enable_auth(&cluster, &[]).await;
    cluster.ask_until(NODE, Request::get("/key/a"), 401).await;
    cluster.kill9(NODE);
    let copy = cluster.data_dir(NODE).with_file_name("copy");
    crate::support::copy_dir(&cluster.data_dir(NODE), &copy);
    cluster.start(NODE).await;
    cluster.ask_until(NODE, Request::get("/readyz"), 200).await;

    [1, NODE].into_iter().for_each(|i| cluster.kill9(i));
    cluster.wait_status(0, |status| status["leaderId"].is_null()).await;
    cluster.wipe(NODE);
    std::fs::rename(copy, cluster.data_dir(NODE)).expect("put back");
    cluster.spawn(NODE);
    cluster.wait_logged(NODE, "takes no part in consensus").await;
    cluster.kill9(NODE);

    cluster.start(NODE).await;
    cluster.wait_text(NODE, "/readyz", "rolled back").await;
    cluster.get(NODE, "/key/a?consistency=stale").await.expect(401);
}
