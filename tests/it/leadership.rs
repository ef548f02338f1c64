//! Leaders that meet real signals, sockets and threads. `tests/sim/tests/scenarios` has the other elections.

use std::sync::Arc;

use bellwether_check::Outcome;
use serde_json::json;

use crate::support::{Cluster, Observer, Request, Settings, Workload};

/// Limit of writes whose outcome may be unknown after a change of the leader, because they were in transit.
const MAX_UNKNOWN_PER_TRANSFER: usize = 6;

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_transfers_leadership() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(&cluster, Settings { seed: 1, clients: 6 });
    workload.wait_progress(50).await;
    let old = cluster.wait_leader().await;
    cluster.stop(old).await;
    let new = cluster.wait_leader_other_than(old).await;
    workload.wait_progress(50).await;
    cluster.start(old).await;
    cluster.wait_leader().await;
    let history = workload.finish().await;
    let writes = history.iter().filter(|op| op.action.is_write());
    let unknown: Vec<_> = writes.filter(|op| op.outcome == Outcome::Unknown).collect();
    assert!(unknown.len() <= MAX_UNKNOWN_PER_TRANSFER, "to {}: {unknown:#?}", cluster.name(new));
    observer.expect_one_leader_per_term();
    cluster.wait_equal_hashes().await;
}

/// A leader that was paused during an election must not return old data.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_paused_serves_no_stale_read() {
    let cluster = Cluster::started(3, &[]).await;
    let observer = Observer::start(&cluster.ports());
    for round in 0..3 {
        let old = cluster.wait_leader().await;
        cluster.put(old, "/key/s", &format!("{round}")).await.expect(200);
        cluster.pause(old);
        let new = cluster.wait_leader_other_than(old).await;
        let fresh = json!(round + 100);
        cluster.put(new, "/key/s", &fresh.to_string()).await.expect(200);
        // These requests are sent during the pause. They wait in the node's socket, and are the first thing
        // that it reads when it continues.
        let asleep = (0..8).map(|_| {
            let read = Request::get("/key/s?consistency=linearizable&timeout=2s");
            tokio::spawn(read.send(cluster.port(old)))
        });
        let asleep: Vec<_> = asleep.collect();
        cluster.put(new, "/key/other", "1").await.expect(200);
        cluster.resume(old);
        for read in asleep {
            if let Ok(reply) = read.await.expect("a read does not panic") {
                let stale = reply.status == 200 && reply.json()["value"] != fresh;
                assert!(!stale, "{} answered from the past: {}", cluster.name(old), reply.text());
            }
        }
        cluster.wait_leader().await;
    }
    observer.expect_one_leader_per_term();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits under load: .ci/run slow"]
async fn a_healthy_loaded_cluster_elects_nobody() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let leader = cluster.wait_leader().await;
    let term = cluster.status(leader).await.expect("answers")["term"].clone();
    let workload = Workload::start(&cluster, Settings { seed: 2, clients: 8 });
    workload.wait_progress(500).await;
    workload.finish().await;
    let status = cluster.status(leader).await.expect("answers");
    assert_eq!((&status["term"], &status["role"]), (&term, &json!("leader")));
}

/// Longer than a process without CPU time stays silent.
const LONG_TIMEOUT: (&str, &str) = ("ELECTION_TIMEOUT_MS", "10000");
const ATTEMPTS: usize = 5;
const ENDED: &str = "Leader lost!";
const SILENT: &str = "Election timeout!";

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_ended_is_replaced_without_any_timeout() {
    for policy in ["raft", "lowest-id", "highest-id"] {
        let mut attempts = 0;
        while !is_replaced_at_once(policy).await {
            attempts += 1;
            assert!(attempts < ATTEMPTS, "{policy}: it always took a timeout");
        }
    }
}

/// Returns false if a timeout started the election: on a busy machine, two nodes may ask for votes at the
/// same time.
async fn is_replaced_at_once(policy: &str) -> bool {
    let cluster = Cluster::started(3, &[LONG_TIMEOUT, ("ELECTION", policy)]).await;
    let observer = Observer::start(&cluster.ports());
    // With the order of the bully algorithm, the leadership may still move to the highest node.
    let first = if policy == "highest-id" { 2..3 } else { 0..3 };
    let old = cluster.wait_leader_among(&first.collect::<Vec<_>>()).await;
    cluster.put(old, "/key/k", "1").await.expect(200);
    let before = cluster.current_term(old).await;
    cluster.kill9(old);
    let new = cluster.wait_leader_other_than(old).await;
    assert!(cluster.current_term(new).await > before);
    for request in [Request::get("/key/k?consistency=linearizable"), Request::put("/key/k?forward=true", "1")]
    {
        cluster.ask_until(new, request, 200).await.expect_json(200, json!({"value": 1}));
    }
    observer.expect_one_leader_per_term();
    !any_has_logged(&cluster, SILENT)
}

fn any_has_logged(cluster: &Cluster, what: &str) -> bool {
    (0..cluster.len()).any(|i| cluster.has_logged(i, what))
}

/// The counter-tests: if nodes do not check the leader's port, or if the port of a silent leader stays open,
/// only the timeout ends the leader's term.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_closed_port_only_silence_counts() {
    let blind = Cluster::started(3, &[("EARLY_ELECTION", "false")]).await;
    let old = blind.wait_leader().await;
    blind.kill9(old);
    blind.wait_leader_other_than(old).await;
    assert!(any_has_logged(&blind, SILENT) && !any_has_logged(&blind, ENDED));

    let cluster = Cluster::started(3, &[]).await;
    let old = cluster.wait_leader().await;
    cluster.pause(old);
    let new = cluster.wait_leader_other_than(old).await;
    assert!(any_has_logged(&cluster, SILENT) && !any_has_logged(&cluster, ENDED));
    cluster.resume(old);
    cluster.wait_leader().await;
    cluster.kill9(new);
    cluster.wait_leader_other_than(new).await;
    assert!(any_has_logged(&cluster, ENDED));
}
