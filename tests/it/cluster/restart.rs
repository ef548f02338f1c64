//! All nodes are killed at once. The tests check their data after the restart.

use bellwether_etcd_api::etcdserverpb::RangeRequest;
use serde_json::json;

use crate::support::{Cluster, Etcd, Failure, Lab, Request, Up, WAIT_TIMEOUT, eventually, others, slow};

/// Small limits, so that a few hundred writes cause flushes, new segments and purges.
const PURGES: &[(&str, &str)] =
    &[("LOG_KEEP_ENTRIES", "20"), ("SNAPSHOT_EVERY_ENTRIES", "50"), ("LOG_SEGMENT_BYTES", "65536")];
/// The number of keys. Each write is acknowledged before the next one.
const WRITES: usize = 300;

/// Writes the keys `from..to` to the leader, 512 bytes each. Returns the last revision.
async fn fill(cluster: &Cluster, from: usize, to: usize) -> u64 {
    let leader = cluster.wait_leader().await;
    let padding = "x".repeat(512);
    let mut last = 0;
    for i in from..to {
        let reply = cluster.put(leader, &format!("/key/k{i}"), &format!("[{i},\"{padding}\"]")).await;
        last = reply.expect(200).etag().expect("a write tells its revision");
    }
    last
}

/// Checks the first responses after a restart. A local read may say that it has no data yet, but its value must not
/// be older than the last acknowledged write.
async fn never_empty_or_older(cluster: &Cluster, i: usize, key: usize, value: usize) {
    match cluster.send(i, Request::get(format!("/key/k{key}"))).await {
        Ok(reply) if reply.status == 200 => {
            assert_eq!(reply.json()["value"][0], value, "{}: {}", cluster.name(i), reply.text());
        }
        Ok(reply) => assert_eq!(reply.status, 503, "{}: {}", cluster.name(i), reply.text()),
        Err(Failure::NotSent(_) | Failure::NoAnswer(_)) => {}
    }
}

async fn all_there(cluster: &Cluster, count: usize) {
    for key in 0..count {
        let node = key % cluster.len();
        let reply = cluster.get(node, &format!("/key/k{key}?consistency=linearizable")).await;
        assert_eq!(reply.expect(200).json()["value"][0], key);
    }
    cluster.wait_equal_hashes().await;
}

async fn kill_all_and_restart(env: &[(&str, &str)], one_by_one: bool) {
    let cluster = Cluster::started(3, env).await;
    let revision = fill(&cluster, 0, WRITES).await;
    cluster.wait_equal_hashes().await;
    (0..3).for_each(|i| cluster.kill9(i));
    for i in 0..3 {
        cluster.start(i).await;
        // Every node had applied everything, so no node may return less, with or without the others.
        for key in [0, WRITES / 2, WRITES - 1] {
            never_empty_or_older(&cluster, i, key, key).await;
        }
        if one_by_one && i == 1 {
            // Two of three nodes are a majority, so they serve without the third.
            cluster.wait_leader().await;
        }
    }
    cluster.wait_leader().await;
    all_there(&cluster, WRITES).await;
    let next = fill(&cluster, WRITES, WRITES + 1).await;
    assert!(next > revision, "revisions go on: {next} after {revision}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many rounds: .ci/run slow"]
async fn all_killed_and_restarted_at_once() {
    kill_all_and_restart(&[], false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "many rounds: .ci/run slow"]
async fn all_killed_and_restarted_one_by_one() {
    kill_all_and_restart(&[], true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_killed_after_the_log_was_purged() {
    kill_all_and_restart(PURGES, true).await;
}

/// A single node has no others to learn from, so its disk must have everything.
#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_keeps_what_it_acknowledged() {
    let cluster = Cluster::started(1, PURGES).await;
    for round in 1..4 {
        fill(&cluster, (round - 1) * 100, round * 100).await;
        cluster.kill9(0);
        cluster.start(0).await;
        cluster.wait_leader().await;
        all_there(&cluster, round * 100).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_missed_more_than_the_log_keeps_comes_back() {
    let cluster = Cluster::started(3, PURGES).await;
    let leader = cluster.wait_leader().await;
    let behind = (leader + 1) % 3;
    fill(&cluster, 0, 10).await;
    cluster.kill9(behind);
    fill(&cluster, 10, WRITES).await;
    cluster.delete(leader, "/key/k5").await.expect(200);
    cluster.start(behind).await;
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    let reply = cluster.get(behind, &format!("/key/k{}", WRITES - 1)).await.expect(200);
    assert_eq!(reply.json()["value"][0], WRITES - 1);
    cluster.get(behind, "/key/k5").await.expect_json(404, json!({"error": "Key not found"}));
}

/// Large values must not make the log exceed its limit, however few entries it has.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_large_values_is_trimmed() {
    const SEGMENT: u64 = 256 * 1024;
    let env = [("LOG_SEGMENT_BYTES", "262144"), ("LOG_MAX_BYTES", "1048576")];
    let cluster = Cluster::started(3, &env).await;
    let leader = cluster.wait_leader().await;
    let large = format!("\"{}\"", "x".repeat(200_000));
    for i in 0..50 {
        cluster.put(leader, &format!("/key/large{}", i % 5), &large).await.expect(200);
    }
    // Trimming takes a few rounds. The open segment and the spare one exceed the limit.
    eventually(WAIT_TIMEOUT, || async {
        let metrics = cluster.get(leader, "/metrics").await.text();
        let line = metrics.lines().find(|line| line.starts_with("bellwether_log_disk_bytes "));
        let bytes: u64 = line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the metric");
        if bytes <= 1_048_576 + 2 * SEGMENT { Ok(()) } else { Err(format!("{bytes} bytes of log")) }
    })
    .await;
    cluster.wait_equal_hashes().await;
}

async fn applied_by_all(ending: impl AsyncFn(&Cluster, usize)) -> Cluster {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let written = cluster.put(leader, "/key/a?ack=all", "1").await.expect(200);
    let applied = format!("/key/a?min_revision={}", written.json()["revision"]);
    let healthy = cluster.get(0, &applied).await.expect(200);
    assert_eq!(healthy.header("x-bellwether-may-be-older"), None, "it has a leader");
    for i in 0..3 {
        ending(&cluster, i).await;
    }
    cluster.start(0).await;
    cluster
}

/// After a crash, a single running node does not know what it had applied. It says so, and returns its data
/// only on request, which includes the serializable reads of etcd's clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_after_a_crash_serves_stale_reads_only_on_request() {
    let cluster = applied_by_all(async |cluster, i| cluster.kill9(i)).await;
    cluster.get(0, "/key/a").await.expect(503);
    // The value depends on how soon the node was killed.
    let stale = cluster.get(0, "/key/a?consistency=stale").await;
    assert_eq!(stale.header("x-bellwether-may-be-older"), Some("true"), "{}", stale.text());
    // The course's names for the same choice.
    assert_eq!(cluster.get(0, "/key/a?consistency=eventual").await.status, stale.status);
    for level in ["strong", "read_your_writes"] {
        let refused = cluster.get(0, &format!("/key/a?consistency={level}&timeout=100ms")).await;
        assert!(refused.status.is_server_error(), "{level}: {}", refused.text());
    }
    let range = RangeRequest { key: "a".into(), serializable: true, ..RangeRequest::default() };
    let serializable = Etcd::at(&cluster, 0).kv().range(range).await.expect("it is served").into_inner();
    assert!(serializable.header.is_some_and(|header| header.revision > 0));
    // With a leader, the header disappears, and local reads work again.
    cluster.start(1).await;
    cluster.wait_leader_among(&[0, 1]).await;
    let local = cluster.get(0, "/key/a").await.expect_json(200, json!({"value": 1}));
    assert_eq!(local.header("x-bellwether-may-be-older"), None);
}

/// The counter-test: after a graceful stop, the node's database has everything that the node ever returned.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stopped_gracefully_serves_local_reads_without_a_leader() {
    let cluster = applied_by_all(async |cluster, i| {
        cluster.term(i);
        cluster.wait_exit(i).await;
    });
    let cluster = cluster.await;
    let local = cluster.get(0, "/key/a?consistency=local").await.expect_json(200, json!({"value": 1}));
    assert_eq!(local.header("x-bellwether-may-be-older"), None);
    // The mark of a graceful stop is used only once. After a crash there is none.
    cluster.kill9(0);
    cluster.start(0).await;
    cluster.get(0, "/key/a?consistency=local").await.expect(503);
    // A boot that has not recovered from that crash does not leave the mark either.
    cluster.term(0);
    cluster.wait_exit(0).await;
    cluster.start(0).await;
    cluster.get(0, "/key/a?consistency=local").await.expect(503);
}

/// When all nodes stop at once, the last one would otherwise wait in vain, and the restart takes longer.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_leader_stops_while_requests_still_wait_for_one() {
    let lab = Lab::started_with(&[("REQUEST_TIMEOUT_MS", "60000")]).await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    // A stopping node refuses a write at once unless it is in the log, so it must get there before the others end.
    lab.set_all_faults(leader, slow(60_000)).await;
    let waiting =
        cluster.send(leader, Request::post("/v3/kv/put", r#"{"key": "YQ=="}"#).timeout(WAIT_TIMEOUT));
    let stopping = async {
        cluster.wait_text(leader, "/metrics", "etcd_server_proposals_pending 1\n").await;
        others(leader).into_iter().for_each(|follower| cluster.kill9(follower));
        cluster.stop(leader).await;
    };
    // The client may get a reply or not. In both cases, the outcome is unknown.
    let (_, ()) = tokio::join!(waiting, stopping);
    assert!(cluster.has_logged(leader, "there is no leader who could answer"));
}

/// So the nodes of `up` can be restarted one after the other, while clients go on.
#[tokio::test(flavor = "multi_thread")]
async fn the_command_waits_until_the_restarted_node_is_ready() {
    let up = Up::start(&[]).await;
    for node in ["node-1", "node-2", "node-3"] {
        let printed = up.run(&format!("bellwether node restart {node}")).expect("restarted");
        assert!(printed.ends_with("was started again\n"), "{printed}");
        let table = up.run("bellwether status").expect("a leader");
        assert_eq!(table.lines().filter(|line| line.ends_with(" yes")).count(), 3, "{table}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_up_is_ready_when_its_start_returns() {
    let up = crate::support::Up::start(&[]).await;
    for (command, node) in [("node kill node-2 && bellwether node start node-2", 2), ("node add", 4)] {
        let said = up.run(&format!("bellwether {command}")).expect(command);
        let ready = crate::support::Request::get("/readyz").send(up.port(node)).await.expect("an answer");
        assert_eq!(ready.status, 200, "{said}: {}", ready.text());
    }
}
