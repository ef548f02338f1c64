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

/// The scenarios rely on a model of the kernel, which closes the port of a process that has ended.
#[tokio::test(flavor = "multi_thread")]
async fn followers_notice_a_closed_port() {
    let cluster = Cluster::started(3, &[]).await;
    let old = cluster.wait_leader().await;
    cluster.put(old, "/key/a?ack=all", "1").await.expect(200);
    cluster.kill9(old);
    cluster.wait_leader_other_than(old).await;
    assert!(cluster.logs().concat().contains("Leader lost!"));
}
