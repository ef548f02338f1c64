//! Leader placement: priorities, an operator's choice, and read replicas. Placement by RTT needs a delay for each pair
//! of nodes, which the simulation and `tests/network/run` have.

use std::sync::Arc;
use std::time::Duration;

use bellwether_check::Outcome;
use serde_json::json;

use crate::support::{Cluster, Request, Settings, Workload, bellwether, output_text};

/// Longer than a higher priority must last before the leader gives way.
const PRIORITY_WAIT: Duration = Duration::from_secs(7);

async fn start_with_priority(cluster: &Cluster, i: usize, priority: u32) {
    let mut env = cluster.env_of(i);
    env.push(("LEADER_PRIORITY".to_owned(), priority.to_string()));
    cluster.start_with(i, &env).await;
}

async fn wait_reason(cluster: &Cluster, i: usize, reason: &str) {
    cluster.wait_status(i, |status| status["leaderReason"] == reason).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn the_highest_priority_takes_over_unless_an_operator_has_chosen_another_node() {
    let (cluster, priorities) = (Arc::new(Cluster::new(3, &[])), [0, 1, 5]);
    for (i, priority) in priorities.into_iter().enumerate() {
        start_with_priority(&cluster, i, priority).await;
    }
    wait_reason(&cluster, 2, "priority").await;
    let status = output_text(&bellwether(&["status", "--endpoint", &cluster.url(0)]));
    assert!(status.contains("node-3 leads because no voter that can lead has a higher"), "{status}");

    // The lowest name would be next, but has priority 0.
    cluster.kill9(2);
    assert_eq!(cluster.wait_leader_other_than(2).await, 1);
    let workload = Workload::start(&cluster, Settings { seed: 1, clients: 6 });
    start_with_priority(&cluster, 2, priorities[2]).await;
    wait_reason(&cluster, 2, "priority").await;
    cluster.wait_logged(1, "Handing over to node-3 because its BELLWETHER_LEADER_PRIORITY is 5").await;
    workload.wait_progress(50).await;
    let unknown = workload.finish().await.into_iter().filter(|op| op.outcome == Outcome::Unknown).count();
    assert!(unknown <= 6, "{unknown} outcomes are unknown, which is more than one for each client");

    cluster.ask(2, Request::post("/v1/leader?to=node-1", "")).await.expect(200);
    tokio::time::sleep(PRIORITY_WAIT).await;
    cluster
        .get(0, "/status")
        .await
        .expect_json(200, json!({"leaderReason": "operator", "leaderPriority": 0}));
    cluster.stop(0).await;
    assert_eq!(cluster.wait_leader_other_than(0).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_ready_as_a_replica_while_it_has_the_newest_data() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_alone(0).await;
    cluster
        .ask_until(0, Request::post(format!("/v1/members?learner=true&url={}", cluster.url(1)), ""), 200)
        .await;
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;

    cluster.ask_until(1, Request::get("/readyz/replica"), 200).await;
    cluster.get(0, "/readyz/replica").await.expect(200);
    cluster.get(1, "/readyz").await.expect(503);
    cluster.kill9(0);
    cluster.get(1, "/readyz/replica").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_priority_is_checked_and_has_no_effect_under_a_policy_with_turns() {
    let refused = bellwether(&["serve", "--check", "--leader-priority", "1001"]);
    assert!(
        refused.status.code() == Some(2) && output_text(&refused).contains("choose 0 to 1000"),
        "{refused:?}"
    );

    let cluster = Cluster::started(1, &[("ELECTION", "lowest-id"), ("LEADER_PRIORITY", "7")]).await;
    cluster.wait_logged(0, "LEADER_PRIORITY has no effect with BELLWETHER_ELECTION=lowest-id").await;
    wait_reason(&cluster, 0, "only-voter").await;
}
