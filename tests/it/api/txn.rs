//! Transactions, deletes of ranges, and values with a time to live, over plain HTTP.

use http::Method;
use serde_json::{Value, json};

use crate::support::{Cluster, Request};

async fn txn(cluster: &Cluster, i: usize, body: Value) -> crate::support::Reply {
    cluster.ask(i, Request::post("/v1/txn", body.to_string())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_changes_all_or_nothing() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let at = cluster.put(leader, "/key/a", "1").await.expect(200).etag().expect("a revision");
    cluster.put(leader, "/key/tmp%2F1", "1").await.expect(200);
    let asked = json!({
        "if": [{"key": "a", "revision": at}, {"key": "b", "exists": false}, {"key": "a", "value": 1}],
        "then": [
            {"put": "a", "value": {"n": [1, 2]}}, {"put": "b", "value": "plain", "encoding": "text"},
            {"deletePrefix": "tmp/"}, {"delete": "absent"}, {"get": "a"}, {"get": "absent"}, {"getPrefix": "a"},
        ],
        "else": [{"get": "a"}],
    });
    let done = txn(&cluster, leader, asked.clone()).await.expect(200);
    let revision = done.json()["revision"].as_u64().expect("a revision");
    let a = json!({"value": {"n": [1, 2]}, "revision": revision, "createRevision": at, "version": 2});
    let with = |name: &str, key: &str| {
        let mut fields = a.clone();
        fields[name] = json!(key);
        fields
    };
    let mut found = with("get", "a");
    found["exists"] = json!(true);
    let results = json!([
        {"put": "a", "revision": revision, "createRevision": at, "version": 2},
        {"put": "b", "revision": revision, "createRevision": revision, "version": 1},
        {"deletePrefix": "tmp/", "deleted": 1},
        {"delete": "absent", "deleted": 0},
        found,
        {"get": "absent", "exists": false},
        {"getPrefix": "a", "count": 1, "more": false, "keys": [with("key", "a")]},
    ]);
    let done = done.expect_json(200, json!({"succeeded": true, "results": results}));
    assert!(done.header("x-bellwether-revision").is_some());
    cluster.get(leader, "/key/b").await.expect_json(200, json!({"value": "plain", "encoding": "text"}));

    // The conditions no longer hold, and nothing changes.
    let other = txn(&cluster, leader, asked).await.expect_json(200, json!({"succeeded": false}));
    assert_eq!(other.json()["results"][0]["get"], "a");
    assert_eq!(other.json()["revision"], revision);

    // A follower needs to be asked to forward a write, but not to read.
    let write = json!({"then": [{"put": "a", "value": 2}]}).to_string();
    let refused = cluster.ask(follower, Request::post("/v1/txn", write.clone())).await;
    refused.expect_json(503, json!({"error": "Not the leader", "outcome": "not_applied"}));
    cluster.ask(follower, Request::post("/v1/txn?forward=true", write)).await.expect(200);
    let read = txn(&cluster, follower, json!({"then": [{"get": "a"}]})).await.expect(200).json();
    assert_eq!(read["results"][0]["value"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_transaction_says_what_is_wrong_and_changes_nothing() {
    let node = Cluster::started(1, &[]).await;
    let before = node.put(0, "/key/a", "1").await.expect(200).etag();
    let many: Vec<Value> = (0..10_001).map(|i| json!({"put": format!("k{i}"), "value": 1})).collect();
    for (body, says) in [
        (json!({"iff": []}), "`if`, `then`, `else`"),
        (json!({"then": [{"put": "a"}]}), "no value"),
        (json!({"then": [{"put": "a", "value": 1}, {"put": "a", "value": 2}]}), "only once"),
        (json!({"if": [{"key": "a", "version": 1, "exists": true}]}), "exactly one of"),
        (json!({ "then": many }), "at most 10000"),
    ] {
        let refused = txn(&node, 0, body).await.expect_json(400, json!({"outcome": "not_applied"}));
        assert!(refused.text().contains(says), "{says}: {}", refused.text());
    }
    let no_lease = json!({"then": [{"put": "a", "value": 2, "lease": "7fa"}]});
    txn(&node, 0, no_lease).await.expect_json(404, json!({"code": "lease-not-found"}));
    let large = json!({"then": [{"put": "a", "value": "v".repeat(1 << 20)}]});
    txn(&node, 0, large).await.expect(413);
    assert_eq!(node.get(0, "/key/a").await.expect(200).etag(), before);
    let page = Request::post("/v1/txn", "{}").header("origin", "http://elsewhere.example");
    node.ask(0, page).await.expect(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_is_deleted_at_one_revision_and_never_by_mistake() {
    let node = Cluster::started(1, &[]).await;
    for key in ["a/1", "a/2", "a/3", "b"] {
        node.put(0, &format!("/key/{key}"), "1").await.expect(200);
    }
    for query in ["", "?prefix=", "?start=", "?prefix=a&all=true", "?all=false", "?prefix=a&end=b"] {
        let refused = node.delete(0, &format!("/v1/keys{query}")).await;
        refused.expect_json(400, json!({"outcome": "not_applied"}));
    }
    let range = node.delete(0, "/v1/keys?start=a/1&end=a/3").await;
    let at = range.expect_json(200, json!({"success": true, "deleted": 2})).json()["revision"].clone();
    let changes = node.get(0, "/v1/changes?prefix=a/&since=5").await.expect(200).json();
    let deleted = changes["changes"].as_array().expect("changes").iter();
    assert!(
        deleted.clone().count() == 2 && deleted.clone().all(|change| change["revision"] == at),
        "{changes}"
    );
    node.delete(0, "/v1/keys?prefix=a/").await.expect_json(200, json!({"deleted": 1}));
    node.delete(0, "/v1/keys?prefix=a/").await.expect_json(200, json!({"deleted": 0}));
    node.delete(0, "/v1/keys?all=true").await.expect_json(200, json!({"deleted": 1}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_with_a_time_to_live_goes_unless_it_is_written_again() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let put = async |target: &str| cluster.put(leader, target, "1").await;
    let first = put("/key/short?ttl=2s").await.expect_json(200, json!({"ttl": 2}));
    let lease = first.json()["lease"].clone();
    cluster.get(leader, "/key/short").await.expect_json(200, json!({ "lease": lease }));
    put("/key/kept?ttl=2s").await.expect(200);
    put("/key/kept").await.expect(200);
    let long = put("/key/long?ttl=1000s").await.expect(200).json()["lease"].clone();
    put("/key/long?ttl=keep").await.expect(200);
    cluster.get(leader, "/key/long").await.expect_json(200, json!({ "lease": long }));
    cluster.ask_until(leader, Request::get("/key/short"), 404).await;
    let kept = cluster.get(leader, "/key/kept").await.expect(200).json();
    assert!(kept.get("lease").is_none(), "{kept}");
    cluster.get(leader, "/key/long").await.expect(200);

    // A write whose condition fails leaves no lease behind.
    let leases = async || {
        let listed = cluster.get(leader, "/v1/leases").await.expect(200).json();
        listed["leases"].as_array().expect("leases").iter().map(|it| it["lease"].clone()).collect::<Vec<_>>()
    };
    let before = leases().await;
    let refused = Request::put("/key/long?ttl=1000s", "2").header("if-none-match", "*");
    cluster.ask(leader, refused).await.expect(412);
    // The first lease of `kept` may expire meanwhile.
    let after = leases().await;
    assert!(
        after.contains(&long) && after.iter().all(|lease| before.contains(lease)),
        "{before:?} {after:?}"
    );
    put("/key/absent?ttl=keep").await.expect_json(404, json!({"outcome": "not_applied"}));
    for bad in ["1s", "0", "never", "-5s", "9000000001s"] {
        put(&format!("/key/bad?ttl={bad}")).await.expect(400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_granted_renewed_and_revoked_at_any_node() {
    let cluster = Cluster::started(3, &[]).await;
    let granted = cluster.ask(0, Request::post("/v1/leases?ttl=100s", "")).await;
    let granted = granted.expect_json(200, json!({"ttl": 100})).json();
    let lease = granted["lease"].as_str().expect("an id").to_owned();
    assert_eq!(lease.len(), 16, "{granted}");
    let put = json!({"then": [{"put": "with-lease", "value": 1, "lease": lease}]}).to_string();
    cluster.ask(1, Request::post("/v1/txn?forward=true", put)).await.expect(200);
    let path = format!("/v1/leases/{lease}");
    let state = cluster.get(2, &path).await.expect_json(200, json!({"ttl": 100, "keys": ["with-lease"]}));
    assert!(
        state.json()["remaining"].as_i64().is_some_and(|left| (1..=100).contains(&left)),
        "{}",
        state.text()
    );
    let listed = cluster.get(2, "/v1/leases").await.expect(200).json()["leases"][0].clone();
    assert_eq!((&listed["lease"], &listed["ttl"]), (&json!(lease), &json!(100)));
    cluster.put(1, &path, "").await.expect_json(200, json!({"ttl": 100}));
    cluster.delete(2, &path).await.expect_json(200, json!({"success": true}));
    for method in [Method::GET, Method::PUT, Method::DELETE] {
        let gone = cluster.ask(0, Request::new(method, &path)).await;
        gone.expect_json(404, json!({"code": "lease-not-found"}));
    }
    let read = cluster.get(0, "/key/with-lease?consistency=linearizable").await;
    read.expect_json(404, json!({"error": "Key not found"}));
    cluster.get(0, "/v1/leases/none").await.expect(400);
}
