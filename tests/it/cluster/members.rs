//! Clusters that grow, shrink and replace their members while clients write.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bellwether_etcd_api::etcdserverpb::cluster_client::ClusterClient;
use bellwether_etcd_api::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
};
use serde_json::json;
use tonic::{Code, Request as Grpc};

use crate::support::{
    Cluster, Observer, Request, Rng, Settings, WAIT_TIMEOUT, Workload, cut, env_number, eventually, others,
    seed,
};

async fn join(cluster: &Cluster, i: usize, member: usize) {
    cluster.start_with(i, &cluster.env_to_join(i, member)).await;
    cluster.wait_leader().await;
}

async fn remove(cluster: &Cluster, i: usize, at: usize) {
    let path = format!("/v1/members/{}", cluster.name(i));
    cluster.delete(at, &path).await.expect(200);
    expect_removed(cluster, i).await;
}

async fn expect_removed(cluster: &Cluster, i: usize) {
    assert!(matches!(cluster.wait_exit(i).await, Some(1..)), "it ends with an error");
    assert!(cluster.has_logged(i, "was removed from cluster"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_cluster_grows_and_shrinks_while_clients_write() {
    let cluster = Arc::new(Cluster::new(5, &[]));
    let observer = Observer::start(&cluster.ports());
    cluster.start_alone(0).await;
    let workload = Workload::start(&cluster, Settings { seed: 5, clients: 6 });
    for i in 1..5 {
        workload.wait_progress(20).await;
        join(&cluster, i, i - 1).await;
    }
    // Another member removes each node, and the leader is removed, too.
    for i in 0..4 {
        workload.wait_progress(20).await;
        remove(&cluster, i, 4).await;
        cluster.wait_leader().await;
    }
    workload.wait_progress(20).await;
    let history = workload.finish().await;
    assert!(history.len() > 200);
    observer.expect_one_leader_per_term();
    let members = cluster.get(4, "/v1/members").await.expect(200).json();
    assert_eq!(members["members"].as_array().map(Vec::len), Some(1));
    let last = cluster.delete(4, "/v1/members/node-5").await.expect(409).json();
    assert_eq!(last["code"], "membership");
}

/// Runs once, or for `TEST_CAMPAIGN_SECONDS`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn nothing_is_lost_when_a_cluster_grows_and_shrinks_and_nodes_are_killed() {
    let (began, length) = (Instant::now(), Duration::from_secs(env_number("TEST_CAMPAIGN_SECONDS", 0)));
    let (cluster, seed) = (Arc::new(Cluster::new(5, &[])), seed());
    println!(
        "reproduce: TEST_SEED={seed} cargo test --workspace --test it when_a_cluster_grows_and_shrinks -- --ignored"
    );
    let (observer, mut rng) = (Observer::start(&cluster.ports()), Rng::new(seed));
    cluster.start_alone(0).await;
    let workload = Workload::start(&cluster, Settings { seed, clients: 6 });
    let (mut inside, mut outside) = (vec![0], vec![1, 2, 3, 4]);
    loop {
        for size in [3, 5, 3, 1] {
            while inside.len() < size {
                let new = outside.swap_remove(rng.below(outside.len()));
                join(&cluster, new, inside[0]).await;
                inside.push(new);
                workload.wait_progress(20).await;
            }
            while inside.len() > size {
                // The removed node may be the leader.
                let old = inside.swap_remove(rng.below(inside.len()));
                // The removal is refused while too few of the other nodes answer, because one of them was
                // just killed.
                let path = format!("/v1/members/{}", cluster.name(old));
                cluster.ask_until(inside[0], Request::delete(path), 200).await;
                expect_removed(&cluster, old).await;
                cluster.wipe(old);
                outside.push(old);
                workload.wait_progress(20).await;
            }
            let victim = inside[rng.below(size)];
            cluster.kill9(victim);
            let another = inside.iter().find(|i| **i != victim).unwrap_or(&victim);
            cluster.start_with(victim, &cluster.env_to_join(victim, *another)).await;
            workload.wait_progress(20).await;
        }
        if began.elapsed() >= length {
            break;
        }
    }
    let history = workload.finish().await;
    println!("{} operations checked", history.len());
    observer.expect_one_leader_per_term();
    let last = inside[0];
    let members = cluster.get(last, "/v1/members").await.expect(200).json();
    assert_eq!(members["members"].as_array().map(Vec::len), Some(1));
    let refused = cluster.delete(last, &format!("/v1/members/{}", cluster.name(last))).await.expect(409);
    assert_eq!(refused.json()["code"], "membership");
}

/// Adds a member as an operator does: its id has nothing to do with its name.
async fn add(cluster: &Cluster, i: usize, at: usize) {
    let path = format!("/v1/members?url={}", cluster.url(i));
    cluster.ask(at, Request::post(path, "")).await.expect(200);
    join(cluster, i, at).await;
}

/// Waits until a leader has accepted the node as a new member, which may not have any data yet.
async fn wait_accepted(cluster: &Cluster, i: usize) {
    cluster.wait_logged(i, "receives the data from the leader").await;
}

/// The case of etcd's issue 3699.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_follows_a_leader_that_joined_meanwhile() {
    let cluster = Cluster::new(4, &[]);
    cluster.start_alone(0).await;
    join(&cluster, 1, 0).await;
    join(&cluster, 2, 0).await;
    cluster.kill9(2);
    add(&cluster, 3, 0).await;
    remove(&cluster, 1, 0).await;
    cluster.kill9(0);
    // All members that its log names are down.
    cluster.spawn_with(2, &cluster.env_to_join(2, 0));
    assert_eq!(cluster.wait_leader_among(&[2, 3]).await, 3);
    cluster.put(3, "/key/a", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_catches_up_after_a_restart() {
    let cluster = Cluster::new(3, &[]);
    cluster.start_alone(0).await;
    add(&cluster, 1, 0).await;
    cluster.ask(0, Request::post(format!("/v1/leader?to={}", cluster.name(1)), "")).await.expect(200);
    assert_eq!(cluster.wait_leader_among(&[0, 1]).await, 1);
    for _ in 0..2 {
        cluster.spawn_with(2, &cluster.env_to_join(2, 0));
        wait_accepted(&cluster, 2).await;
        cluster.kill9(2);
    }
    join(&cluster, 2, 0).await;
    cluster.wait_equal_hashes().await;
}

/// A learner without data does not know the members of its cluster.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_even_if_the_first_member_in_its_list_has_no_data_yet() {
    let cluster = Cluster::new(3, &[("LAB", "true")]);
    cluster.start_alone(0).await;
    cluster.ask(0, Request::post(format!("/v1/members?url={}", cluster.url(1)), "")).await.expect(200);
    // Until its first start, a member is named after its address.
    let link = format!("/v1/lab/network/127.0.0.1-{}", cluster.port(1));
    cluster.put(0, &link, &cut().to_string()).await.expect(200);
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    cluster.wait_status(1, |status| !status["clusterFingerprint"].is_null()).await;
    let mut env = cluster.env_alone(2);
    env.push(("JOIN".to_owned(), format!("{},{}", cluster.url(1), cluster.url(0))));
    cluster.start_with(2, &env).await;
    wait_accepted(&cluster, 2).await;
    assert_eq!(cluster.status(1).await.expect("it answers")["members"], json!([]), "the learner has data");
    cluster.wait_leader_among(&[0, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn every_member_is_replaced_and_nobody_notices() {
    let cluster = Arc::new(Cluster::new(6, &[]));
    cluster.start_alone(0).await;
    join(&cluster, 1, 0).await;
    join(&cluster, 2, 0).await;
    let workload = Workload::start(&cluster, Settings { seed: 6, clients: 6 });
    for old in 0..3 {
        workload.wait_progress(50).await;
        let new = old + 3;
        let path = format!("/v1/members?url={}&replaces={}", cluster.url(new), cluster.name(old));
        cluster.ask(old, Request::post(path, "")).await.expect(200);
        cluster.start_with(new, &cluster.env_to_join(new, old)).await;
        cluster.wait_exit(old).await;
        cluster.wait_leader().await;
    }
    workload.wait_progress(50).await;
    workload.finish().await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_stays_out() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let [gone, other] = others(leader);
    // The member is removed while it is down, so that no node can tell it.
    cluster.kill9(gone);
    // Only one of the two remaining voters would answer, which is not a majority.
    cluster.ask_until(leader, Request::delete(format!("/v1/members/{}", cluster.name(other))), 409).await;
    cluster.delete(other, &format!("/v1/members/{}", cluster.name(gone))).await.expect(200);
    for _ in 0..2 {
        cluster.spawn(gone);
        assert!(matches!(cluster.wait_exit(gone).await, Some(1..)), "it ends with an error");
    }
    cluster.put(leader, "/key/a", "1").await.expect(200);
    cluster.wipe(gone);
    join(&cluster, gone, other).await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcds_clients_change_the_membership() {
    let cluster = Cluster::new(3, &[("MAX_LEARNERS", "1")]);
    cluster.start_alone(0).await;
    let mut client = ClusterClient::connect(cluster.url(0)).await.expect("connects");
    let add = |i: usize, is_learner| MemberAddRequest { peer_ur_ls: vec![cluster.url(i)], is_learner };
    let added = client.member_add(Grpc::new(add(1, true))).await.expect("added").into_inner();
    let new = added.member.expect("the new one");
    assert_eq!((new.name.as_str(), new.is_learner, added.members.len()), ("", true, 2));
    let refused = client.member_add(Grpc::new(add(1, false))).await.expect_err("taken");
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::FailedPrecondition, "etcdserver: Peer URLs already exists")
    );
    let refused = client.member_add(Grpc::new(add(2, true))).await.expect_err("a second learner");
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::FailedPrecondition, "etcdserver: too many learner members in cluster")
    );
    let promote = || Grpc::new(MemberPromoteRequest { id: new.id });
    let refused = client.member_promote(promote()).await.expect_err("it has not started");
    assert_eq!(
        refused.message(),
        "etcdserver: can only promote a learner member which is in sync with leader"
    );

    // The node takes the place that was prepared for it, and stays a learner.
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    cluster.wait_text(1, "/readyz", "member promote node-2").await;
    eventually(WAIT_TIMEOUT, || {
        let mut client = client.clone();
        async move { client.member_promote(promote()).await.map(drop).map_err(|why| why.to_string()) }
    })
    .await;
    cluster.wait_leader().await;
    let refused = client.member_promote(promote()).await.expect_err("it votes");
    assert_eq!(refused.message(), "etcdserver: can only promote a learner member");

    let moved = MemberUpdateRequest { id: new.id, peer_ur_ls: vec![cluster.url(1)] };
    client.member_update(Grpc::new(moved)).await.expect("the same address is one, too");
    client.member_remove(Grpc::new(MemberRemoveRequest { id: new.id })).await.expect("removed");
    let refused = client.member_remove(Grpc::new(MemberRemoveRequest { id: new.id })).await;
    let refused = refused.expect_err("gone");
    assert_eq!((refused.code(), refused.message()), (Code::NotFound, "etcdserver: member not found"));
    let list = client.member_list(Grpc::new(MemberListRequest { linearizable: true })).await;
    assert_eq!(list.expect("a list").into_inner().members.len(), 1);
}
