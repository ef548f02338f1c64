//! One address is enough: a node passes requests on to other members, and gathers their facts.

use serde_json::json;

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Lab, Request, WAIT_TIMEOUT, as_user, bellwether, cut, eventually,
    others, output_text,
};

fn at(member: &str, request: Request) -> Request {
    request.header("X-Bellwether-Member", member)
}

#[tokio::test(flavor = "multi_thread")]
async fn both_sides_of_a_lab_partition_respond_through_one_node() {
    let lab = Lab::started().await;
    let leader = lab.cluster.wait_leader().await;
    let (cluster, [near, far]) = (&lab.cluster, others(leader));
    let put = at(cluster.name(leader), Request::put("/key/a", "1"));
    cluster.ask_until(near, put, 200).await;
    cluster.ask(near, at("nobody", Request::get("/status"))).await.expect(404);

    lab.set_all_faults(far, cut()).await;
    let status = cluster.ask(near, at(cluster.name(far), Request::get("/status"))).await.expect(200).json();
    assert_eq!(status["nodeId"], cluster.name(far));
    let gathered = cluster.get(near, "/v1/diagnosis").await.expect(200).json();
    assert_eq!(gathered["facts"].as_array().map(Vec::len), Some(3), "{gathered}");

    cluster.kill9(far);
    let refused = cluster.ask_until(near, at(cluster.name(far), Request::get("/status")), 502).await;
    assert!(refused.text().contains("cannot pass the request on"), "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_for_one_member_is_not_redirected_to_another() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    let [near, far] = others(leader);
    let put = || Request::put("/key/a?redirect=true", "1");

    cluster.ask_until(far, put(), 307).await;
    for asked in [leader, near, far] {
        let refused = cluster.ask(asked, at(cluster.name(far), put())).await.expect(503).json();
        assert_eq!(refused["leaderId"], cluster.name(leader));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relayed_request_has_the_permissions_of_its_sender() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": "alice", "password": "alice"})),
        ("enable", json!({})),
    ] {
        cluster.post(leader, &format!("/v3/auth/{path}"), &body.to_string()).await.expect(200);
    }
    let [near, far] = others(leader);
    let top = || at(cluster.name(far), Request::get("/v1/top"));
    cluster.ask_until(near, top(), 401).await;
    cluster.ask_until(near, as_user(top(), "root"), 200).await;
    cluster.ask(near, as_user(top(), "alice")).await.expect(403);
    let put = || at(cluster.name(far), Request::post("/v3/kv/put", r#"{"key":"YQ=="}"#));
    cluster.ask(near, as_user(put(), "root")).await.expect(200);
    cluster.ask(near, as_user(put(), "alice")).await.expect(403);

    // Without a login, `status` still shows who is missing.
    cluster.kill9(far);
    eventually(WAIT_TIMEOUT, || async {
        let table = output_text(&bellwether(&["status", "--endpoint", &cluster.url(near)]));
        let is_shown = |line: &str| line.starts_with(cluster.name(far)) && line.contains("silent");
        if table.lines().any(is_shown) { Ok(()) } else { Err(table) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_are_listed_with_their_holders_and_waiters() {
    let cluster = Cluster::started(1, &[]).await;
    let held = cluster.ask_until(0, Request::post("/v1/locks/backup", ""), 200).await.json();
    cluster.post(0, "/v1/locks/other", "").await.expect(200);
    let _waiter = tokio::spawn(Request::post("/v1/locks/backup?wait=60s", "").send(cluster.port(0)));

    cluster.wait_text(0, "/v1/locks", r#""waiting":1"#).await;
    let first = cluster.get(0, "/v1/locks?limit=1").await.expect(200).json();
    assert_eq!((&first["locks"][0]["name"], &first["more"]), (&json!("backup"), &json!(true)));
    assert_eq!(first["locks"][0]["holder"]["fencingToken"], held["fencingToken"]);
}
