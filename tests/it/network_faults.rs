//! The guarantees in a bad network: real processes run with `--lab`, and their links have faults. If a fault
//! never affects a message, its test fails.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Lab, Observer, Request, SHORT_LOGS, Settings, WAIT_TIMEOUT, Workload,
    cut, eventually, others, slow,
};

/// Far longer than any of these tests waits.
const NEVER_MS: u64 = 30_000;
/// Limit of additional elections after a partition has healed.
const FEW_TERMS: u64 = 3;

/// Writes one key while replication takes `delay_ms`, and kills the leader as soon as it has answered. Returns the
/// status of the response, and the value that the other nodes have.
async fn write_then_lose_the_leader(ack: &str, delay_ms: u64) -> (u16, Value) {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    lab.set_all_faults(leader, slow(delay_ms)).await;
    let written = cluster.put(leader, &format!("/key/a?ack={ack}&timeout=1s"), "1").await;
    lab.expect_fault_hit(leader, "delayed").await;
    cluster.kill9(leader);
    let new = cluster.wait_leader_among(&others(leader)).await;
    let read = cluster.get(new, "/key/a?consistency=linearizable").await;
    // The old leader must adopt the history of the others, whatever was lost.
    cluster.start(leader).await;
    lab.expect_healthy().await;
    (written.status.as_u16(), read.json()["value"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_only_the_leader_has_is_lost_with_it() {
    assert_eq!(write_then_lose_the_leader("leader", NEVER_MS).await, (200, Value::Null));
}

/// The counter-tests: under the same conditions, writes with `quorum` and `all` are not acknowledged, so no
/// acknowledged write is lost. Acknowledged writes survive.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_a_quorum_has_is_not_lost_with_the_leader() {
    for ack in ["quorum", "all"] {
        let (status, _) = write_then_lose_the_leader(ack, NEVER_MS).await;
        assert_eq!(status, 504, "{ack}: unknown, not a success");
        assert_eq!(write_then_lose_the_leader(ack, 100).await, (200, json!(1)), "{ack}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_a_replica_missing_all_is_unknown_and_says_why() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let all = json!(["node-1", "node-2", "node-3"]);
    cluster.put(leader, "/key/a?ack=all", "1").await.expect_json(200, json!({"ack": "all", "acked": all}));
    let quorum = cluster.put(leader, "/key/a", "1").await.expect(200).json();
    assert!(quorum["acked"].as_array().is_some_and(|names| names.len() >= 2), "{quorum}");
    let missing = (leader + 1) % 3;
    cluster.kill9(missing);
    let reply = cluster.put(leader, "/key/a?ack=all&timeout=1s", "2").await;
    let reply = reply.expect_json(504, json!({"outcome": "unknown"}));
    assert!(reply.text().contains(cluster.name(missing)), "it names who lacks it: {}", reply.text());
    // The write is committed anyway.
    let read = cluster.get(leader, "/key/a?consistency=linearizable").await;
    read.expect_json(200, json!({"value": 2}));
}

/// Exercise 2.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_follower_is_stale_only_for_local_reads() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let [late, _] = others(leader);
    let old = cluster.put(leader, "/key/a?ack=all", "\"old\"").await.expect(200);
    let caught_up = format!("/key/a?min_revision={}", old.json()["revision"]);
    cluster.get(late, &caught_up).await.expect_json(200, json!({"value": "old"}));

    lab.set_faults(leader, late, slow(2000)).await;
    let new = cluster.put(leader, "/key/a", "\"new\"").await.expect(200);
    cluster.get(late, "/key/a").await.expect_json(200, json!({"value": "old"}));
    let newest = format!("/key/a?min_revision={}", new.json()["revision"]);
    let (linearizable, waited) =
        tokio::join!(cluster.get(late, "/key/a?consistency=linearizable"), cluster.get(late, &newest),);
    linearizable.expect_json(200, json!({"value": "new"}));
    waited.expect_json(200, json!({"value": "new"}));
    lab.expect_fault_hit(leader, "delayed").await;
    lab.heal().await;
    lab.expect_healthy().await;
}

/// Exercise 2 with the delay on every node: a write has the delay once, and not again for its response.
#[tokio::test(flavor = "multi_thread")]
async fn a_delay_of_every_node_is_added_to_a_write_once() {
    let delay = Duration::from_secs(2);
    let cluster = Cluster::started(3, &[("REPLICATION_DELAY_MS", "2000"), LONGER_ELECTION_TIMEOUT]).await;
    let leader = cluster.wait_leader().await;
    let began = Instant::now();
    cluster.put(leader, "/key/a?timeout=20s", "1").await.expect(200);
    let took = began.elapsed();
    assert!(took >= delay && took < delay * 2, "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn a_leader_that_is_cut_off_gives_way_to_the_majority() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(cluster, Settings { seed: 3, clients: 6 });
    workload.wait_progress(100).await;
    let old = cluster.wait_leader().await;
    let majority = others(old);
    let before = lab.term(old).await;
    cluster.put(old, "/key/a", "\"before\"").await.expect(200);
    lab.set_all_faults(old, cut()).await;
    let new = cluster.wait_leader_among(&majority).await;
    cluster.put(new, "/key/a", "\"after\"").await.expect(200);
    workload.wait_progress(100).await;
    // The minority refuses writes with a clear error, and returns old data only on request.
    cluster.put(old, "/key/a", "0").await.expect_json(503, json!({"outcome": "not_applied"}));
    let read = cluster.get(old, "/key/a?consistency=linearizable&timeout=1s").await;
    assert!([503, 504].contains(&read.status.as_u16()), "{}", read.text());
    cluster.get(old, "/key/a").await.expect_json(200, json!({"value": "before"}));
    lab.expect_fault_hit(old, "cut").await;

    lab.heal().await;
    lab.expect_healthy().await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
    let after = lab.term(old).await;
    assert!(after <= before + 1 + FEW_TERMS, "from term {before} to {after}");
}

/// The leader can send but not receive. Its followers must not stay loyal to it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn a_leader_that_hears_nobody_is_replaced() {
    one_way_at_the_leader(json!({"receive": {"cut": true}})).await;
}

/// The leader can receive but not send.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn a_leader_that_nobody_hears_is_replaced() {
    one_way_at_the_leader(json!({"send": {"cut": true}})).await;
}

async fn one_way_at_the_leader(rules: Value) {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(cluster, Settings { seed: 4, clients: 4 });
    workload.wait_progress(50).await;
    let old = cluster.wait_leader().await;
    let before = lab.term(old).await;
    lab.set_all_faults(old, rules).await;
    cluster.wait_leader_among(&others(old)).await;
    // The progress is slow, because requests to the old leader wait for their timeout.
    workload.wait_progress(10).await;
    lab.expect_fault_hit(old, "cut").await;
    lab.heal().await;
    lab.expect_healthy().await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
    let after = lab.term(old).await;
    assert!(after <= before + 1 + FEW_TERMS, "from term {before} to {after}");
}

/// Pre-vote: a follower that cannot hear the leader asks the others, who answer that there is one.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_hears_nobody_disturbs_nobody() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let before = lab.term(leader).await;
    let [deaf, _] = others(leader);
    lab.set_all_faults(deaf, json!({"receive": {"cut": true}})).await;
    cluster.wait_status(deaf, |status| status["role"] == "candidate").await;
    // The node asks for votes the whole time, and the responses to it are lost.
    let asked = lab.fault_hits(deaf, "cut").await;
    eventually(WAIT_TIMEOUT, || async {
        let now = lab.fault_hits(deaf, "cut").await;
        if now > asked + 50 { Ok(()) } else { Err(format!("{now} messages lost")) }
    })
    .await;
    cluster.put(leader, "/key/a", "1").await.expect(200);
    lab.heal().await;
    lab.expect_healthy().await;
    assert_eq!((cluster.wait_leader().await, lab.term(leader).await), (leader, before));
}

/// Two nodes cannot reach each other, but both can reach the third.
#[tokio::test(flavor = "multi_thread")]
async fn a_partial_cut_leaves_the_leader_in_place() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let before = lab.term(leader).await;
    let [apart, bridge] = others(leader);
    lab.set_faults(leader, apart, cut()).await;
    cluster.wait_status(apart, |status| status["role"] == "candidate").await;
    for value in 0..20 {
        cluster.put(leader, "/key/a", &value.to_string()).await.expect(200);
    }
    assert_eq!(cluster.wait_leader_among(&[leader, bridge]).await, leader);
    lab.expect_fault_hit(leader, "cut").await;
    lab.heal().await;
    lab.expect_healthy().await;
    assert_eq!((cluster.wait_leader().await, lab.term(leader).await), (leader, before));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_duplicated_and_reordered_messages_change_no_outcome() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let observer = Observer::start(&cluster.ports());
    // A lost replication message is noticed a second later.
    let bad = json!({"loss": 0.005, "duplicate": 0.2, "reorder": 0.1});
    for at in 0..3 {
        for peer in others(at) {
            lab.set_faults(at, peer, json!({"send": bad, "seed": at * 10 + peer})).await;
        }
    }
    let workload = Workload::start(cluster, Settings { seed: 5, clients: 6 });
    workload.wait_progress(200).await;
    let leader = cluster.wait_leader().await;
    for kind in ["lost", "duplicated", "reordered"] {
        lab.expect_fault_hit(leader, kind).await;
    }
    lab.heal().await;
    lab.expect_healthy().await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
}

/// Cuts a follower off for so long that it needs a snapshot. The call that sends the snapshot must end, with
/// or without success. Otherwise the leader would still wait for it long after the link was healed.
async fn cut_off_past_the_log(rules: Value) {
    let lab = Lab::started_with(&[SHORT_LOGS, &[LONGER_ELECTION_TIMEOUT]].concat()).await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let [behind, _] = others(leader);
    lab.set_all_faults(behind, rules).await;
    let has_logged = |what| others(behind).iter().any(|other| cluster.has_logged(*other, what));
    // Many writes, whichever node leads. A busy machine may be slow, or elect a new leader.
    eventually(WAIT_TIMEOUT * 3, || async {
        cluster.put(leader, "/key/a?forward=true", "1").await;
        let sent = has_logged("sending a snapshot");
        let ended = has_logged("the snapshot was not installed")
            || cluster.has_logged(behind, "installed a snapshot");
        if sent && ended {
            Ok(())
        } else {
            Err(format!("a snapshot is sent: {sent}, and has ended: {ended}"))
        }
    })
    .await;
    lab.expect_fault_hit(behind, "cut").await;
    lab.heal().await;
    lab.expect_healthy().await;
    // The node logs this line at the end, so its state may be visible earlier.
    cluster.wait_logged(behind, "installed a snapshot").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_snapshot_is_lost_gets_it_after_the_heal() {
    cut_off_past_the_log(json!({"receive": {"cut": true}})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_snapshot_response_is_lost_recovers_after_the_heal() {
    cut_off_past_the_log(json!({"send": {"cut": true}})).await;
}

/// Without `--lab`, no client can cause faults.
#[tokio::test(flavor = "multi_thread")]
async fn the_lab_is_off_by_default() {
    let cluster = Cluster::started(1, &[]).await;
    for request in [
        Request::get("/v1/lab/network"),
        Request::put("/v1/lab/network/node-2", cut().to_string()),
        Request::delete("/v1/lab/network"),
    ] {
        let reply = cluster.ask(0, request).await.expect_json(404, json!({"error": "Not found"}));
        assert!(reply.text().contains("--lab"), "{}", reply.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lab_refuses_invalid_requests() {
    let lab = Lab::started().await;
    for (peer, rules) in [
        ("node-9", "{}"),
        ("node-1", "{}"),
        ("node-2", r#"{"send":{"loss":2}}"#),
        ("node-2", r#"{"send":{"delayMs":-1}}"#),
        ("node-2", r#"{"both":{}}"#),
        ("node-2", "delay"),
    ] {
        let request = Request::put(format!("/v1/lab/network/{peer}"), rules);
        lab.cluster.ask(0, request).await.expect(400);
    }
    assert_eq!(lab.fault_hits(0, "cut").await, 0);
}
