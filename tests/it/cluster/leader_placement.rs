//! Leader placement: the settings and reports of priorities, and read replicas. Placement by RTT needs a delay for each pair
//! of nodes, which the simulation and `tests/conditions/network/run` have.

use crate::support::{Cluster, Request, bellwether, output_text};

async fn wait_reason(cluster: &Cluster, i: usize, reason: &str) {
    cluster.wait_status(i, |status| status["leaderReason"] == reason).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_explains_a_priority() {
    let cluster = Cluster::new(2, &[]);
    for (i, priority) in ["5", "0"].into_iter().enumerate() {
        let mut env = cluster.env_of(i);
        env.push(("LEADER_PRIORITY".to_owned(), priority.to_owned()));
        cluster.start_with(i, &env).await;
    }
    wait_reason(&cluster, 0, "priority").await;
    let status = output_text(&bellwether(&["status", "--endpoint", &cluster.url(0)]));
    assert!(status.contains("node-1 leads because no voter that can lead has a higher"), "{status}");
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
