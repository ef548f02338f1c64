//! Silent corruption: the database of one node changes without its knowledge, and the checksums are correct. The node
//! must notice the corruption by itself and stop serving, while the other nodes continue.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::support::metrics::metric;
use crate::support::{
    Cluster, Failure, Request, Settings, WAIT_TIMEOUT, Workload, eventually, others, wait_disk_fault_hit,
};

/// The time between two comparisons of the states.
const INTERVAL_MS: &str = "250";
/// The shortest allowed interval, and a log that is purged soon, which would reveal false alarms.
const BUSY: &[(&str, &str)] = &[
    ("HASH_CHECK_INTERVAL_MS", "50"),
    ("LOG_KEEP_ENTRIES", "5"),
    ("SNAPSHOT_EVERY_ENTRIES", "20"),
    ("LOG_SEGMENT_BYTES", "65536"),
];
const ROUNDS: usize = 4;
/// The number of equal comparisons that are necessary before "no false alarm" means anything.
const ENOUGH_CHECKS: u64 = 60;
/// Longer than the time after which two nodes decide without the third.
const LONG_WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A cluster in lab mode, and some keys that every node has in its database.
async fn lab(size: usize, interval_ms: &str) -> Cluster {
    let env = [("LAB", "true"), ("HASH_CHECK_INTERVAL_MS", interval_ms)];
    let cluster = Cluster::started(size, &env).await;
    for key in 0..20 {
        write(&cluster, 0, &key.to_string(), "\"good\"").await;
    }
    cluster.wait_equal_hashes().await;
    cluster
}

/// Writes through any node. Repeats the write if a busy machine loses its leader.
async fn write(cluster: &Cluster, i: usize, key: &str, value: &str) {
    cluster.ask_until(i, Request::put(format!("/key/{key}?forward=true"), value.to_owned()), 200).await;
}

async fn expect_linearizable(cluster: &Cluster, i: usize, key: &str, value: &str) {
    eventually(WAIT_TIMEOUT, || async {
        let reply = cluster.get(i, &format!("/key/{key}?consistency=linearizable")).await;
        if reply.status != 200 {
            return Err(reply.text());
        }
        assert_eq!(reply.json()["value"], value, "{}", cluster.name(i));
        Ok(())
    })
    .await;
}

/// Flips a bit of key 7 on one node, and checks that it is flipped.
async fn flip_bit(cluster: &Cluster, i: usize) {
    let corrupt = Request::new(http::Method::POST, "/v1/lab/corrupt/7");
    // The row may not be in the database yet.
    cluster.ask_until(i, corrupt, 200).await;
    let read = cluster.get(i, "/key/7?consistency=stale").await;
    // A comparison may have found the corruption first.
    let served_corrupt = read.status == 200 && read.json()["value"] == "gond";
    assert!(served_corrupt || read.status == 503, "the corruption had no effect: {}", read.text());
}

async fn not_ready(cluster: &Cluster, i: usize) -> String {
    let reply = cluster.get(i, "/readyz").await;
    if reply.status == 200 { String::new() } else { reply.text() }
}

async fn wait_alarm(cluster: &Cluster, i: usize, timeout: Duration) -> String {
    eventually(timeout, || async {
        let why = not_ready(cluster, i).await;
        if why.contains("ALARM") { Ok(why) } else { Err(format!("{} is silent: {why}", cluster.name(i))) }
    })
    .await
}

async fn wait_alarm_of_one(cluster: &Cluster, nodes: &[usize], timeout: Duration) -> (usize, String) {
    eventually(timeout, || async {
        for i in nodes {
            let why = not_ready(cluster, *i).await;
            if why.contains("ALARM") {
                return Ok((*i, why));
            }
        }
        Err("nobody raised the alarm".to_owned())
    })
    .await
}

async fn agreed(cluster: &Cluster, i: usize) -> u64 {
    metric(cluster, i, "bellwether_state_checks_total", "verdict=\"agrees\"").await
}

async fn expect_serves_nobody(cluster: &Cluster, i: usize) {
    let refused = json!({"error": "State differs"});
    for target in
        ["/key/1", "/key/1?consistency=stale", "/key/1?consistency=linearizable", "/v1/keys", "/v1/changes"]
    {
        cluster.get(i, target).await.expect_json(503, refused.clone());
    }
    let refused = json!({"error": "State differs", "outcome": "not_applied"});
    for target in ["/key/1", "/key/1?forward=true"] {
        cluster.put(i, target, "1").await.expect_json(503, refused.clone());
    }
    cluster.delete(i, "/key/1").await.expect_json(503, refused);
    assert_eq!(metric(cluster, i, "bellwether_state_mismatch ", "").await, 1);
    cluster.get(i, "/livez").await.expect(200);
}

/// Expects that the healthy nodes are ready, serve clients, and continue to compare without an alarm.
async fn expect_still_serving(cluster: &Cluster, healthy: &[usize]) {
    cluster.wait_leader_among(healthy).await;
    for i in healthy {
        write(cluster, *i, "after", "1").await;
        expect_linearizable(cluster, *i, "7", "good").await;
        assert_eq!(metric(cluster, *i, "bellwether_state_mismatch ", "").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_follower_stops_serving_and_the_others_continue() {
    let cluster = lab(3, INTERVAL_MS).await;
    let leader = cluster.wait_leader().await;
    let [odd, _] = others(leader);
    flip_bit(&cluster, odd).await;
    let why = wait_alarm(&cluster, odd, WAIT_TIMEOUT).await;
    for healthy in others(odd) {
        assert!(why.contains(cluster.name(healthy)), "it names those that it differs from: {why}");
    }
    expect_serves_nobody(&cluster, odd).await;
    expect_still_serving(&cluster, &others(odd)).await;
    // The log of the corrupt node is correct, so it forms a majority with one of the others.
    let [a, b] = others(odd);
    cluster.kill9(b);
    write(&cluster, a, "with-two", "1").await;
    cluster.start(b).await;

    // After a restart, the node remembers the alarm, and serves nothing before that.
    cluster.kill9(odd);
    cluster.start(odd).await;
    wait_alarm(&cluster, odd, WAIT_TIMEOUT).await;
    expect_serves_nobody(&cluster, odd).await;

    // These steps follow the instructions in the alarm.
    cluster.term(odd);
    cluster.wait_exit(odd).await;
    cluster.wipe(odd);
    cluster.start(odd).await;
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    expect_still_serving(&cluster, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_leader_stops_serving_and_steps_down() {
    let cluster = lab(3, INTERVAL_MS).await;
    let odd = cluster.wait_leader().await;
    flip_bit(&cluster, odd).await;
    wait_alarm(&cluster, odd, WAIT_TIMEOUT).await;
    expect_serves_nobody(&cluster, odd).await;
    expect_still_serving(&cluster, &others(odd)).await;
    // The corrupt node must not lead again. If the current leader is lost, the only healthy node takes over.
    let old = cluster.wait_leader_among(&others(odd)).await;
    let [a, b] = others(odd);
    let last = if old == a { b } else { a };
    cluster.kill9(old);
    expect_still_serving(&cluster, &[last]).await;
    let log = cluster.log(odd);
    let (before, after) = log.split_once("ALARM").expect("it says so in its log");
    // On a busy machine, the node may have lost the leadership before the comparison.
    let lost = before.contains("Stepping down");
    assert!(lost || after.contains("because of the alarm"), "it did not hand over:\n{log}");
}

/// The counter-test: without comparisons, the corruption stays unnoticed.
#[tokio::test(flavor = "multi_thread")]
async fn without_comparisons_corrupt_data_is_served() {
    let cluster = lab(3, "0").await;
    let leader = cluster.wait_leader().await;
    let [odd, _] = others(leader);
    flip_bit(&cluster, odd).await;
    for n in 0..100 {
        write(&cluster, leader, &format!("{n}0"), "1").await;
    }
    expect_linearizable(&cluster, odd, "7", "gond").await;
    cluster.wait_leader().await;
    assert_eq!(metric(&cluster, odd, "bellwether_state_checks_total", "").await, 0);
}

/// The leader is corrupt while there is no majority to decide. The other node must doubt its own state. When the third
/// node is back, the majority decides.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn suspected_corruption_is_cleared_once_a_majority_is_reachable() {
    let cluster = lab(3, INTERVAL_MS).await;
    let odd = cluster.wait_leader().await;
    let [doubted, third] = others(odd);
    cluster.kill9(third);
    flip_bit(&cluster, odd).await;
    // Almost always, the other node raises the alarm. On a busy machine, the leader may have changed since.
    let (_, why) = wait_alarm_of_one(&cluster, &[odd, doubted], LONG_WAIT_TIMEOUT).await;
    assert!(why.contains("no majority tells"), "{why}");
    cluster.start(third).await;
    wait_alarm(&cluster, odd, LONG_WAIT_TIMEOUT).await;
    eventually(LONG_WAIT_TIMEOUT, || async {
        let why = not_ready(&cluster, doubted).await;
        if why.is_empty() { Ok(()) } else { Err(why) }
    })
    .await;
    expect_still_serving(&cluster, &[doubted, third]).await;
    expect_serves_nobody(&cluster, odd).await;
}

/// With two nodes, there is never a majority against one. So the leader's state counts as correct.
#[tokio::test(flavor = "multi_thread")]
async fn of_two_nodes_the_one_that_differs_from_the_leader_stops() {
    let cluster = lab(2, INTERVAL_MS).await;
    let leader = cluster.wait_leader().await;
    flip_bit(&cluster, 1 - leader).await;
    let (stopped, why) = wait_alarm_of_one(&cluster, &[0, 1], WAIT_TIMEOUT).await;
    assert!(why.contains("no majority tells"), "{why}");
    let led = 1 - stopped;
    assert_eq!(cluster.wait_leader_among(&[led]).await, led);
    write(&cluster, led, "after", "1").await;
}

/// Compacts the history up to about the current revision.
async fn compact(cluster: &Cluster, i: usize) {
    let Some(revision) = cluster.status(i).await.ok().and_then(|status| status["revision"].as_u64()) else {
        return;
    };
    let target = format!("/v1/compact?forward=true&revision={revision}");
    // The revision may already be compacted, or the leader may be lost.
    let _: Result<_, Failure> = cluster.send(i, Request::new(http::Method::POST, target)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn healthy_nodes_never_raise_the_alarm() {
    let cluster = Arc::new(Cluster::started(3, BUSY).await);
    let workload = Workload::start(&cluster, Settings { seed: 7, clients: 4 });
    let mut before_restarts = 0;
    for round in 0..ROUNDS {
        let leader = cluster.wait_leader().await;
        let [follower, _] = others(leader);
        // Alternates between a follower that needs a snapshot, and a change of the leader.
        let lost = if round % 2 == 0 { follower } else { leader };
        before_restarts += agreed(&cluster, lost).await;
        cluster.kill9(lost);
        workload.wait_progress(120).await;
        compact(&cluster, others(lost)[0]).await;
        cluster.start(lost).await;
        cluster.wait_leader().await;
        workload.wait_progress(30).await;
    }
    workload.finish().await;
    eventually(WAIT_TIMEOUT, || async {
        let mut checks = before_restarts;
        for i in 0..3 {
            checks += agreed(&cluster, i).await;
        }
        if checks >= ENOUGH_CHECKS { Ok(()) } else { Err(format!("only {checks} comparisons")) }
    })
    .await;
    cluster.wait_leader().await;

    for i in 0..3 {
        assert_eq!(metric(&cluster, i, "bellwether_state_mismatch ", "").await, 0);
    }
    let logs = cluster.logs().concat();
    assert!(!logs.contains("ALARM") && !logs.contains("differs from"), "{logs}");
    assert!(logs.contains("installed a snapshot"), "no snapshot was needed");
    let compacted = cluster.status(0).await.expect("a status")["compactedRevision"].as_u64();
    assert!(compacted > Some(0), "nothing was compacted");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_reaches_the_disk_while_another_small_file_hangs() {
    let cluster = lab(5, INTERVAL_MS).await;
    let leader = cluster.wait_leader().await;
    let (corrupted, restarted) = ((leader + 1) % 5, (leader + 2) % 5);
    let fault = json!({"fail": "slow", "path": "peers", "delayMs": 60_000}).to_string();
    cluster.put(corrupted, "/v1/lab/disk", &fault).await.expect(200);
    cluster.kill9(restarted);
    cluster.start(restarted).await;
    wait_disk_fault_hit(&cluster, corrupted).await;

    let identity = || std::fs::read(cluster.data_dir(corrupted).join("identity")).expect("an identity");
    let before = identity();
    flip_bit(&cluster, corrupted).await;
    wait_alarm(&cluster, corrupted, WAIT_TIMEOUT).await;
    eventually(WAIT_TIMEOUT, || async { (identity() != before).then_some(()).ok_or("not saved".to_owned()) })
        .await;
}
