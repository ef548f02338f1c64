//! The steps of the course chapter, as a reader would type them.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Observer, ProxiedCluster, Route, WAIT_TIMEOUT, eventually,
};

/// The order of leaders in the course chapter: the lowest name leads first, and then the next one.
const CHAPTER: &[(&str, &str)] = &[("ELECTION", "lowest-id"), LONGER_ELECTION_TIMEOUT];
/// A refusal must come early: much earlier than the five seconds that a request may wait by default.
const EARLY: Duration = Duration::from_secs(3);

/// Step 1: node-1 leads first, however busy the machine is.
async fn chapters_cluster() -> Cluster {
    let cluster = Cluster::started(3, CHAPTER).await;
    assert_eq!(cluster.wait_leader().await, 0, "node-1 leads a new cluster");
    cluster
}

async fn status_is(cluster: &Cluster, i: usize, role: &str, leader: &str) {
    cluster.wait_status(i, |status| status["role"] == role && status["leaderId"] == leader).await;
}

async fn value_is(cluster: &Cluster, i: usize, key: &str, value: serde_json::Value) {
    eventually(WAIT_TIMEOUT, || async {
        let reply = cluster.get(i, &format!("/key/{key}")).await;
        if reply.status == 200 && reply.json()["value"] == value { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_1_to_8() {
    let cluster = chapters_cluster().await;
    follow_the_chapter(&cluster, cluster.start(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_1_to_8_with_150_ms_between_the_nodes() {
    let route = Route { round_trip: Duration::from_millis(150), ..Route::default() };
    let far = ProxiedCluster::start(Cluster::new(3, CHAPTER), route, Some(3000)).await;
    assert_eq!(far.cluster.wait_leader().await, 0, "node-1 leads a new cluster");
    follow_the_chapter(&far.cluster, far.start_node(0)).await;
}

/// `restart` starts node-1 again.
async fn follow_the_chapter(cluster: &Cluster, restart: impl Future<Output = ()>) {
    // Step 1 has started the cluster. Step 2: ask every node.
    let observer = Observer::start(&cluster.ports());
    let first_term = cluster.current_term(0).await;
    for (i, role) in [(0, "leader"), (1, "follower"), (2, "follower")] {
        let expected = json!({
            "nodeId": cluster.name(i), "role": role, "term": first_term, "leaderId": "node-1",
            "totalKeys": 0, "keys": [],
        });
        cluster.get(i, "/status").await.expect_json(200, expected);
    }

    // Step 3: write to the leader.
    for (key, value) in [("name", json!("Alice")), ("age", json!(30)), ("city", json!("NYC"))] {
        let reply = cluster.put(0, &format!("/key/{key}"), &value.to_string()).await;
        reply.expect_json(200, json!({"success": true, "key": key, "value": value, "leaderId": "node-1"}));
    }

    // Step 4: read from the followers, which apply a moment later.
    value_is(cluster, 1, "name", json!("Alice")).await;
    value_is(cluster, 2, "city", json!("NYC")).await;
    let expected = json!({"key": "name", "value": "Alice", "nodeRole": "follower"});
    cluster.get(1, "/key/name").await.expect_json(200, expected);
    let expected = json!({"totalKeys": 3, "keys": ["age", "city", "name"]});
    cluster.get(0, "/status").await.expect_json(200, expected);

    // Step 5: a follower refuses writes.
    let refused = cluster.put(1, "/key/test", "\"should fail\"").await;
    let expected = json!({"error": "Not the leader", "currentRole": "follower", "leaderId": "node-1"});
    refused.expect_json(503, expected);

    // Step 6: the leader fails, node-2 takes over.
    cluster.kill9(0);
    status_is(cluster, 1, "leader", "node-2").await;
    status_is(cluster, 2, "follower", "node-2").await;

    // Step 7: write to the new leader.
    let reply = cluster.put(1, "/key/newleader", "\"node-2\"").await;
    reply.expect_json(200, json!({"success": true, "leaderId": "node-2"}));

    // Step 8: the old leader returns as a follower and has what it missed.
    restart.await;
    status_is(cluster, 0, "follower", "node-2").await;
    value_is(cluster, 0, "newleader", json!("node-2")).await;
    let term = cluster.status(0).await.expect("answers")["term"].as_u64();
    assert!(term > Some(first_term), "a new leader has a new term");

    cluster.delete(1, "/key/name").await.expect_json(200, json!({"success": true, "key": "name"}));
    cluster.delete(1, "/key/name").await.expect_json(404, json!({"error": "Key not found", "key": "name"}));
    observer.expect_one_leader_per_term();
}

/// Exercise 1: the nodes are stopped one at a time. When two of three are gone, the remaining node says what
/// it can and cannot do.
#[tokio::test(flavor = "multi_thread")]
async fn exercise_1() {
    let cluster = chapters_cluster().await;
    cluster.put(0, "/key/kept", "1").await.expect(200);
    cluster.kill9(2);
    cluster.put(0, "/key/kept", "2").await.expect(200);
    value_is(&cluster, 1, "kept", json!(2)).await;
    cluster.kill9(0);

    cluster.wait_status(1, |status| status["role"] != "leader" && status["leaderId"].is_null()).await;
    let began = Instant::now();
    let refused = cluster.put(1, "/key/kept", "3").await.expect(503);
    assert!(began.elapsed() < EARLY, "refused only after {:?}", began.elapsed());
    assert_eq!(refused.json()["outcome"], "not_applied", "{}", refused.text());
    assert!(refused.text().to_lowercase().contains("quorum"), "says why: {}", refused.text());

    cluster.get(1, "/key/kept?consistency=local").await.expect_json(200, json!({"value": 2}));
    cluster.get(1, "/key/kept").await.expect(503);
    cluster.get(1, "/readyz").await.expect(503);
    cluster.get(1, "/health").await.expect_json(503, json!({"health": "false", "reason": "RAFT NO LEADER"}));
    // A supervisor that restarted this node would not bring the majority back.
    for alive in ["/livez", "/livez?verbose", "/health?exclude=NOSPACE&serializable=true"] {
        cluster.get(1, alive).await.expect(200);
    }

    cluster.start(0).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/kept", "4").await.expect(200);
}
