//! All clients in the queue of one lock. `.ci/full queue` fetches those that are not ours to build.

mod contenders;

use std::time::Duration;

use bellwether_client::WriteOptions;
use bellwether_testkit::in_every_state;
use bellwether_testkit::states::{NODE, Scenario, State};
use futures::future::join_all;

use self::contenders::{ALL, Group, OURS};
use crate::support::{Cluster, LONGER_ELECTION_TIMEOUT, client};

/// The first group is served in the state, if that has a quorum, and the second one has waited through it.
async fn waiters_are_served_in_order(state: State) {
    let Some(scenario) = Scenario::start(state, &[]).await else { return };
    // etcdctl gives up when the history that it watches is gone.
    let kinds: &[_] = if state == State::Restored { &OURS } else { &ALL };
    let line_up = async |name| {
        let mut group = Group::behind_gate(scenario.cluster(), name).await;
        group.first_node = NODE;
        group.line_up(kinds).await;
        group
    };
    let during = if state.others_serve() { Some(line_up("during").await) } else { None };
    let after = line_up("after").await;

    scenario.enter().await;
    if let Some(during) = during {
        during.serve_promptly().await;
    }
    scenario.leave().await;
    after.serve_promptly().await;
}

in_every_state!(
    #[ignore = "needs Python and etcdctl: .ci/full queue"]
    waiters_are_served_in_order;
    #[ignore = "needs an earlier release: .ci/full upgrade, queue"]
);

async fn three_nodes() -> Cluster {
    Cluster::started(3, &[("LAB", "true"), LONGER_ELECTION_TIMEOUT]).await
}

/// Each client has its own cluster, because only the first in a queue has no time to notice the fault in advance.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and etcdctl: .ci/full queue"]
async fn a_waiter_learns_of_its_turn_although_its_node_is_frozen() {
    for kind in OURS {
        let cluster = three_nodes().await;
        let mut group = Group::behind_gate(&cluster, "gate").await;
        group.first_node = cluster.wait_leader().await;
        group.line_up(&[kind]).await;
        cluster.pause(group.first_node);
        cluster.wait_leader_among(&crate::support::others(group.first_node)).await;
        group.serve_promptly().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and etcdctl: .ci/full queue"]
async fn waiters_keep_their_places_through_an_outage_that_is_longer_than_their_ttl() {
    let cluster = three_nodes().await;
    let mut group = Group::behind_gate(&cluster, "gate").await;
    group.ttl_s = 6;
    group.line_up(&OURS).await;
    // A client that lined up again would wait behind this forever.
    Group::behind_gate(&cluster, "last").await;

    (0..3).for_each(|i| cluster.kill9(i));
    tokio::time::sleep(Duration::from_secs(group.ttl_s + 1)).await;
    cluster.start_all().await;
    cluster.wait_leader().await;
    group.serve_promptly().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and etcdctl: .ci/full queue"]
async fn a_waiter_that_has_lost_its_key_or_its_lease_lines_up_again() {
    let cluster = three_nodes().await;
    let client = client(&cluster);
    let mut group = Group::behind_gate(&cluster, "gate").await;
    group.line_up(&OURS).await;

    group.waiters.reverse();
    for waiter in &group.waiters {
        let last = group.place_after(0).await;
        client.delete(&waiter.place.key.to_string(), &WriteOptions::default()).await.expect("deleted");
        let again = group.place_after(last.create_revision).await;
        assert_eq!(again.lease, waiter.place.lease, "{:?}", waiter.kind);

        client.revoke_lease(again.lease.expect("a lease")).await.expect("revoked");
        group.place_after(again.create_revision).await;
    }
    group.serve_promptly().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and etcdctl: .ci/full queue"]
async fn a_queue_moves_although_the_store_is_full() {
    let cluster = three_nodes().await;
    let mut group = Group::behind_gate(&cluster, "gate").await;
    group.line_up(&ALL).await;
    cluster.post(0, "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#).await.expect(200);
    cluster.put(0, "/key/a?forward=true", "1").await.expect(507);
    group.serve_promptly().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Python and etcdctl: .ci/full queue"]
async fn holders_keep_their_locks_while_fsyncs_take_a_second() {
    join_all(OURS.map(async |kind| {
        let cluster = three_nodes().await;
        let mut group = Group::behind_gate(&cluster, "gate").await;
        group.ttl_s = 10;
        group.work_s = 12.0;
        group.line_up(&[kind]).await;
        for i in 0..3 {
            cluster.put(i, "/v1/lab/disk", r#"{"fail":"slow","delayMs":1000}"#).await.expect(200);
        }
        group.serve().await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for five minutes: .ci/full queue"]
async fn waiters_keep_their_places_for_five_minutes() {
    let cluster = three_nodes().await;
    let mut group = Group::behind_gate(&cluster, "gate").await;
    group.line_up(&ALL).await;
    Group::behind_gate(&cluster, "last").await;
    tokio::time::sleep(Duration::from_mins(5)).await;
    group.serve_promptly().await;
}
