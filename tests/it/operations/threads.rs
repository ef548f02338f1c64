//! Checks the threads of a node while one of them is busy. Work for clients must never disturb the cluster.

use serde_json::{Value, json};

use crate::security::users::base64;
use crate::support::{Cluster, Request, WAIT_TIMEOUT};

/// Much longer than the election timeout of these clusters.
const STALL_MS: u64 = 3_000;

/// Keeps one thread of the leader busy. Returns the term of the cluster before and after that, and the status
/// of a write through a follower in the meantime.
async fn stall_leader(thread: &str, env: &[(&str, &str)]) -> (u64, u64, u16) {
    let env = [&[("LAB", "true")], env].concat();
    let cluster = Cluster::started(3, &env).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let before = cluster.current_term(follower).await;
    // The first write opens the follower's connection to the leader. A new connection would have to wait.
    cluster.put(follower, "/key/a?forward=true", "0").await.expect(200);
    let stall = json!({"thread": thread, "ms": STALL_MS}).to_string();
    let stalled = Request::post("/v1/lab/stall", stall).timeout(WAIT_TIMEOUT).send(cluster.port(leader));
    let stalled = tokio::spawn(stalled);
    while !cluster.has_logged(leader, "Lab: a thread computes") {
        tokio::task::yield_now().await;
    }
    let written = cluster.put(follower, "/key/a?forward=true&timeout=1s", "1").await;
    stalled.await.expect("no panic").expect("answered").expect(200);
    cluster.wait_leader().await;
    (before, cluster.current_term(follower).await, written.status.as_u16())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_serving_thread_blocks_neither_leadership_nor_other_writes() {
    let (before, after, written) = stall_leader("serving", &[]).await;
    assert_eq!((after, written), (before, 200));
}

/// The counter-tests: the same with the core's thread, and with one thread for both kinds of work.
#[tokio::test(flavor = "multi_thread")]
async fn a_busy_core_thread_loses_its_leadership() {
    for (thread, env) in [("core", ("SERVING_THREADS", "1")), ("serving", ("SERVING_THREADS", "0"))] {
        let (before, after, _) = stall_leader(thread, &[env]).await;
        assert!(after > before, "{thread} with {env:?}: nobody was elected");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_core_that_hangs_fails_the_liveness_check() {
    let cluster = Cluster::started(1, &[("LAB", "true")]).await;
    let check = || cluster.ask(0, Request::get("/livez").timeout(WAIT_TIMEOUT));
    check().await.expect(200);
    // Longer than the check waits.
    let stall = Request::post("/v1/lab/stall", r#"{"thread": "core", "ms": 4000}"#);
    let stalled = tokio::spawn(stall.timeout(WAIT_TIMEOUT).send(cluster.port(0)));
    while !cluster.has_logged(0, "Lab: a thread computes") {
        tokio::task::yield_now().await;
    }
    let reply = check().await.expect(500);
    assert!(reply.text().contains("consensus has not run"), "{}", reply.text());
    stalled.await.expect("no panic").expect("answered").expect(200);
    check().await.expect(200);
}

/// The last attempt of a read that waits for a leader has hardly any time, so it must need no other thread.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_without_a_leader_names_that_cause_however_late_the_core_is() {
    let cluster = Cluster::started(3, &[("LAB", "true")]).await;
    cluster.wait_leader().await;
    cluster.kill9(1);
    cluster.kill9(2);
    cluster.wait_status(0, |status| status["leaderId"].is_null()).await;

    let stall = Request::post("/v1/lab/stall", json!({"thread": "core", "ms": STALL_MS}).to_string());
    let stalled = tokio::spawn(stall.timeout(WAIT_TIMEOUT).send(cluster.port(0)));
    cluster.wait_logged(0, "Lab: a thread computes").await;
    let refused = cluster.get(0, "/key/a?timeout=100ms").await.expect(503).text();
    assert!(refused.contains("no leader is known"), "{refused}");
    stalled.await.expect("no panic").expect("answered").expect(200);
}

/// Limit of keys in one etcd transaction.
const KEYS_AT_ONCE: usize = 128;
const KEYS: usize = 50_000;

/// A command with so many changes takes seconds to apply in a debug build.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_long_apply_elects_nobody_and_holds_up_no_reads() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    for first in (0..KEYS).step_by(KEYS_AT_ONCE) {
        let put = |key| json!({"requestPut": {"key": base64(&format!("k{key:08}")), "value": "MQ=="}});
        let puts: Vec<Value> = (first..KEYS.min(first + KEYS_AT_ONCE)).map(put).collect();
        let txn = Request::post("/v3/kv/txn", json!({"success": puts}).to_string());
        cluster.ask(leader, txn).await.expect(200);
    }
    let before = cluster.current_term(leader).await;
    let all = json!({"key": base64("k"), "rangeEnd": base64("l")}).to_string();
    let delete = Request::post("/v3/kv/deleterange", all).timeout(WAIT_TIMEOUT).send(cluster.port(leader));
    let deleted = tokio::spawn(delete);
    while !deleted.is_finished() {
        // Readers must see all of the change or nothing of it.
        let counted = cluster.get(leader, "/v1/keys?prefix=k&limit=1").await.expect(200).json();
        assert!([0, KEYS as u64].contains(&counted["count"].as_u64().expect("a number")), "{counted}");
    }
    let reply = deleted.await.expect("no panic").expect("answered").expect(200).json();
    assert_eq!(reply["deleted"], KEYS.to_string());
    assert_eq!(cluster.current_term(leader).await, before);
    cluster.wait_equal_hashes().await;
}
