//! Leaders that leave, stall, or lose their followers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bellwether_check::Outcome;
use serde_json::json;

use crate::support::{Cluster, Observer, Request, Settings, Workload, others};

/// Limit of writes whose outcome may be unknown after a change of the leader, because they were in transit.
const MAX_UNKNOWN_PER_TRANSFER: usize = 6;
/// Much less than the five seconds that a request may wait by default.
const EARLY: Duration = Duration::from_secs(3);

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

/// Moves the leadership to each node in turn, while clients write to all of them.
#[tokio::test(flavor = "multi_thread")]
async fn the_leadership_goes_where_it_is_asked_to_and_no_write_is_lost() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(&cluster, Settings { seed: 2, clients: 6 });
    for to in [0, 1, 2, 1, 0] {
        let leader = cluster.wait_leader().await;
        workload.wait_progress(50).await;
        let path = format!("/v1/leader?to={}", cluster.name(to));
        let moved = cluster.ask(leader, Request::post(path.as_str(), "")).await.expect(200).json();
        assert_eq!(moved["leaderId"], cluster.name(to));
        if to != leader {
            let refused = cluster.ask(leader, Request::post(path, "")).await.expect(503).json();
            assert_eq!(refused["leaderUrl"], cluster.url(to));
        }
    }
    let history = workload.finish().await;
    let unknown: Vec<_> = history.iter().filter(|op| op.outcome == Outcome::Unknown).collect();
    assert!(unknown.len() <= MAX_UNKNOWN_PER_TRANSFER, "{unknown:#?}");
    observer.expect_one_leader_per_term();
    let leader = cluster.wait_leader().await;
    let other = (leader + 1) % 3;
    cluster.pause(other);
    let to_nobody = Request::post("/v1/leader?to=nobody", "");
    assert_eq!(cluster.ask(leader, to_nobody).await.status.as_u16(), 400);
    // The request is refused as soon as the other nodes notice that the node is missing.
    let to_paused = Request::post(format!("/v1/leader?to={}", cluster.name(other)), "");
    cluster.ask_until(leader, to_paused, 503).await;
    cluster.put(leader, "/key/a", "1").await.expect(200);
    cluster.resume(other);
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

/// Longer than an election, and longer than the timeout of any client.
const LONG_SLEEP: Duration = Duration::from_secs(5);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits under load: .ci/run slow"]
async fn a_leader_that_is_paused_under_load_loses_nothing() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(&cluster, Settings { seed: 6, clients: 6 });
    workload.wait_progress(100).await;
    let old = cluster.wait_leader().await;
    cluster.pause(old);
    let asleep = Instant::now();
    let new = cluster.wait_leader_among(&others(old)).await;
    // By now, all clients of the workload may be waiting for the paused node.
    cluster.put(new, "/key/meanwhile", "1").await.expect(200);
    // The test needs a pause of this length.
    tokio::time::sleep(LONG_SLEEP.saturating_sub(asleep.elapsed())).await;
    cluster.resume(old);
    workload.wait_progress(100).await;
    cluster.wait_leader().await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn three_fresh_leaders_in_a_row() {
    let cluster = Cluster::started(3, &[]).await;
    let observer = Observer::start(&cluster.ports());
    let mut term = 0;
    for round in 0..3 {
        let old = cluster.wait_leader().await;
        cluster.put(old, &format!("/key/r{round}"), "1").await.expect(200);
        cluster.kill9(old);
        let new = cluster.wait_leader_other_than(old).await;
        let status = cluster.status(new).await.expect("the leader answers");
        assert!(status["term"].as_u64() > Some(term), "terms grow: {status}");
        term = status["term"].as_u64().expect("a number");
        cluster.start(old).await;
    }
    let leader = cluster.wait_leader().await;
    for round in 0..3 {
        let read = cluster.get(leader, &format!("/key/r{round}?consistency=linearizable")).await;
        read.expect_json(200, json!({"value": 1}));
    }
    observer.expect_one_leader_per_term();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_followers_says_so() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/l", "1").await.expect(200);
    let followers = others(leader);
    followers.iter().for_each(|i| cluster.pause(*i));
    cluster.wait_status(leader, |status| status["role"] != "leader").await;
    let began = Instant::now();
    let refused = cluster.put(leader, "/key/l", "2").await;
    refused.expect_json(503, json!({"outcome": "not_applied"}));
    assert!(began.elapsed() < EARLY, "refused only after {:?}", began.elapsed());
    cluster.get(leader, "/key/l?consistency=linearizable&timeout=1s").await.expect(503);
    cluster.get(leader, "/key/l").await.expect_json(200, json!({"value": 1}));

    followers.iter().for_each(|i| cluster.resume(*i));
    let leader = cluster.wait_leader().await;
    cluster.get(leader, "/key/l?consistency=linearizable").await.expect_json(200, json!({"value": 1}));
    cluster.put(leader, "/key/l", "3").await.expect(200);
}

/// The counter-test: the same cluster with running followers keeps its leader and has no election.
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
