//! Disks that are replaced by an older copy. A member that has forgotten its acknowledgements must not vote
//! or acknowledge as if it remembered them.

use std::path::{Path, PathBuf};

use bellwether_base::proto::data::{Identity, Peers};
use prost::Message;
use serde_json::json;

use crate::support::advice::{paste, wait_choice, wait_one_cluster, wait_unready};
use crate::support::{
    Cluster, Files, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, bellwether, copy_dir, eventually, others,
    output_text, wait_disk_fault_hit,
};

const WRITES: usize = 50;
pub const FENCED: &str = "a data directory was rolled back";

/// Makes a copy of a node's directory.
pub fn keep_copy(cluster: &Cluster, i: usize) -> PathBuf {
    let copy = cluster.data_dir(i).with_extension("copy");
    copy_dir(&cluster.data_dir(i), &copy);
    copy
}

/// Kills a node and replaces its directory by the copy.
pub fn roll_back_disk(cluster: &Cluster, i: usize, copy: &Path) {
    cluster.kill9(i);
    cluster.wipe(i);
    copy_dir(copy, &cluster.data_dir(i));
}

/// Writes keys that all running nodes acknowledge.
async fn write(cluster: &Cluster, leader: usize) {
    for i in 0..WRITES {
        cluster.put(leader, &format!("/key/w{i}"), "1").await.expect(200);
    }
}

async fn expect_all_writes(cluster: &Cluster, i: usize) {
    for key in 0..WRITES {
        let read = eventually(WAIT_TIMEOUT, || async {
            let read = cluster.get(i, &format!("/key/w{key}?consistency=linearizable")).await;
            // A new leader on a busy machine may need another round.
            if read.status == 503 { Err(read.text()) } else { Ok(read) }
        })
        .await;
        read.expect_json(200, json!({"value": 1}));
    }
}

/// Empties the node's directory, as its message advises, and waits until all nodes are ready.
async fn comes_back_empty(cluster: &Cluster, i: usize) {
    cluster.wipe(i);
    cluster.start(i).await;
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
}

/// Waits until `witness` has recorded the present boot of `member`, because a start does not wait for a slow member.
/// The file also changes for other reasons, such as a member that stops.
async fn wait_boot_recorded(cluster: &Cluster, witness: usize, member: usize) {
    const HEADER_BYTES: usize = 20;
    let body = |node: usize, file: &str| {
        let bytes = std::fs::read(cluster.data_dir(node).join(file)).map_err(|error| error.to_string())?;
        Ok::<_, String>(bytes[HEADER_BYTES..].to_vec())
    };
    eventually(WAIT_TIMEOUT, || async {
        let identity = Identity::decode(&*body(member, "identity")?).expect("an identity");
        let peers = Peers::decode(&*body(witness, "peers")?).expect("peers");
        peers
            .runs
            .iter()
            .any(|run| Some(&run.nonce) == identity.nonces.last())
            .then_some(())
            .ok_or(format!("{peers:?}"))
    })
    .await;
}

/// The leader, and the two other nodes.
async fn roles(cluster: &Cluster) -> [usize; 3] {
    let leader = cluster.wait_leader().await;
    [leader, (leader + 1) % 3, (leader + 2) % 3]
}

/// Only the node that was down during the writes can notice the older copy.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_copy_is_refused_by_a_peer_that_saw_a_later_boot() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [_, restored, _] = roles(&cluster).await;
    cluster.stop(restored).await;
    let copy = keep_copy(&cluster, restored);
    let leader = cluster.wait_leader_among(&others(restored)).await;
    let witness = 3 - restored - leader;
    cluster.start(restored).await;
    wait_boot_recorded(&cluster, witness, restored).await;
    cluster.kill9(witness);
    write(&cluster, leader).await;

    roll_back_disk(&cluster, restored, &copy);
    cluster.kill9(leader);
    cluster.start(witness).await;
    cluster.spawn(restored);
    wait_unready(&cluster, restored, FENCED).await;
    cluster.wait_logged(restored, "put back to an older one").await;

    // It stays out of consensus while no node that saw its later boot is running.
    cluster.kill9(witness);
    cluster.start(restored).await;
    wait_unready(&cluster, restored, "not answering").await;

    // Once the cluster works without it, it ends, however often a supervisor starts it.
    cluster.start(witness).await;
    cluster.start(leader).await;
    assert_eq!(cluster.wait_exit(restored).await, Some(1));
    let refused = Files::read(&cluster.data_dir(restored));
    for _ in 0..3 {
        assert_eq!(cluster.try_start(restored).await, Err(Some(1)));
    }
    assert!(cluster.has_logged(restored, "was refused at an earlier start, and stays refused"));
    assert_eq!(Files::read(&cluster.data_dir(restored)).changes(&refused), Vec::<&String>::new());

    let leader = cluster.wait_leader().await;
    expect_all_writes(&cluster, leader).await;
    comes_back_empty(&cluster, restored).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_that_was_reported_survives_a_crash() {
    let cluster = Cluster::started(3, &[("LAB", "true")]).await;
    let [_, restored, witness] = roles(&cluster).await;
    cluster.stop(restored).await;
    let copy = keep_copy(&cluster, restored);
    cluster.start(restored).await;
    wait_boot_recorded(&cluster, witness, restored).await;
    (0..3).for_each(|node| cluster.kill9(node));
    roll_back_disk(&cluster, restored, &copy);

    cluster.start(restored).await;
    cluster.send_until(restored, Request::get("/key/a?consistency=local"), 404).await;
    let fault = json!({"fail": "slow", "path": "identity", "delayMs": 500}).to_string();
    cluster.put(restored, "/v1/lab/disk", &fault).await.expect(200);
    cluster.spawn(witness);
    // The node stops answering for its data before it saves the refusal, not afterwards.
    wait_disk_fault_hit(&cluster, restored).await;
    if let Ok(read) = cluster.send(restored, Request::get("/key/a?consistency=local")).await {
        read.expect(503);
    }
    wait_unready(&cluster, restored, FENCED).await;
    cluster.kill9(restored);

    cluster.kill9(witness);
    cluster.start(restored).await;
    wait_unready(&cluster, restored, FENCED).await;
}

/// The repair gives the copy entries of a later term, as if the cluster had already accepted it.
#[tokio::test(flavor = "multi_thread")]
async fn a_database_repair_does_not_get_an_older_copy_accepted() {
    let cluster = Cluster::started(3, &[]).await;
    let [first, restored, _] = roles(&cluster).await;
    cluster.stop(restored).await;
    let copy = keep_copy(&cluster, restored);
    cluster.start(restored).await;
    cluster.wait_equal_hashes().await;
    cluster.stop(first).await;
    cluster.wait_leader_other_than(first).await;
    cluster.start(first).await;
    write(&cluster, cluster.wait_leader().await).await;
    (0..3).for_each(|i| cluster.kill9(i));

    roll_back_disk(&cluster, restored, &copy);
    std::fs::write(cluster.data_dir(restored).join("state.redb"), "").expect("written");
    cluster.start(first).await;
    cluster.spawn(restored);
    wait_unready(&cluster, restored, FENCED).await;
    assert!(
        cluster.has_logged(restored, "Repaired") && cluster.has_logged(restored, "put back to an older one")
    );
}

/// The copy has more boots than the original when it first meets a member.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_has_restarted_alone_is_refused_and_leaves_no_trace() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [_, cloned, _] = roles(&cluster).await;
    cluster.stop(cloned).await;
    let copy = keep_copy(&cluster, cloned);
    cluster.start(cloned).await;
    write(&cluster, cluster.wait_leader().await).await;
    for i in 0..3 {
        cluster.stop(i).await;
    }

    let (dir, original) = (cluster.data_dir(cloned), cluster.data_dir(cloned).with_extension("original"));
    std::fs::rename(&dir, &original).expect("moved");
    copy_dir(&copy, &dir);
    for _ in 0..3 {
        cluster.start(cloned).await;
        cluster.kill9(cloned);
    }
    let others = crate::support::others(cloned);
    for other in others {
        cluster.start(other).await;
    }
    cluster.wait_leader_among(&others).await;
    cluster.spawn(cloned);
    assert_eq!(cluster.wait_exit(cloned).await, Some(1));

    roll_back_disk(&cluster, cloned, &original);
    cluster.start(cloned).await;
    cluster.wait_equal_hashes().await;
    expect_all_writes(&cluster, cloned).await;
}

/// The only member that runs when the copy starts has missed the original's last boot.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_is_refused_late_takes_its_registration_back() {
    let (cluster, cloned, unaware) = (Cluster::started(5, &[]).await, 1, 4);
    cluster.stop(unaware).await;
    cluster.stop(cloned).await;
    let copy = keep_copy(&cluster, cloned);
    cluster.start(cloned).await;
    write(&cluster, cluster.wait_leader().await).await;
    (0..4).for_each(|i| cluster.kill9(i));

    let (dir, original) = (cluster.data_dir(cloned), cluster.data_dir(cloned).with_extension("original"));
    std::fs::rename(&dir, &original).expect("moved");
    copy_dir(&copy, &dir);
    cluster.start(unaware).await;
    cluster.start(cloned).await;
    wait_boot_recorded(&cluster, unaware, cloned).await;

    // Two members are no majority, so the copy cannot promise anything before this one refuses it.
    cluster.start(0).await;
    cluster.wait_logged(cloned, "Starting again").await;
    roll_back_disk(&cluster, cloned, &original);
    for i in [cloned, 2, 3] {
        cluster.start(i).await;
    }
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    expect_all_writes(&cluster, cloned).await;
}

/// The copy leads the same term as the original did, so the logs have other entries with the same ids.
#[tokio::test(flavor = "multi_thread")]
async fn a_term_that_a_copy_leads_again_raises_the_alarm_at_once() {
    let cluster = Cluster::started(3, &[("ELECTION", "lowest-id"), LONGER_ELECTION_TIMEOUT]).await;
    let (restored, has_all, unaware) = (0, 1, 2);
    cluster.put(restored, "/key/first?forward=true&ack=all", "1").await.expect(200);
    [unaware, has_all, restored].into_iter().for_each(|i| cluster.kill9(i));
    let copy = keep_copy(&cluster, restored);

    let mut terms = Vec::new();
    for (voter, writes) in [(has_all, 10), (unaware, 20)] {
        roll_back_disk(&cluster, restored, &copy);
        cluster.start(restored).await;
        cluster.start(voter).await;
        let leader = cluster.wait_leader().await;
        for key in 0..writes {
            cluster.put(leader, &format!("/key/{voter}/{key}"), "1").await.expect(200);
        }
        terms.push(cluster.current_term(leader).await);
        if voter == has_all {
            cluster.kill9(has_all);
        }
    }

    assert_eq!(terms[0], terms[1]);
    cluster.start(has_all).await;
    wait_unready(&cluster, has_all, "are missing in the cluster").await;
}

/// A copy of a running node knows all its boots, but not the last acknowledgements.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_whose_log_ends_before_what_it_acknowledged_is_refused() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [leader, restored, other] = roles(&cluster).await;
    cluster.pause(restored);
    let copy = keep_copy(&cluster, restored);
    cluster.resume(restored);
    cluster.wait_leader_among(&[leader, restored, other]).await;
    cluster.kill9(other);
    write(&cluster, leader).await;

    roll_back_disk(&cluster, restored, &copy);
    cluster.spawn(restored);
    wait_unready(&cluster, restored, FENCED).await;
    cluster.wait_logged(restored, "but it acknowledged entry").await;

    cluster.start(other).await;
    assert_eq!(cluster.wait_exit(restored).await, Some(1));
    let leader = cluster.wait_leader().await;
    expect_all_writes(&cluster, leader).await;
    comes_back_empty(&cluster, restored).await;
}

/// No node that saw the later boot is available, so the two running nodes lose the writes. The node that still has the
/// writes must report that as soon as it returns.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_writes_that_the_cluster_lost_raises_the_alarm() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [_, restored, unaware] = roles(&cluster).await;
    cluster.stop(restored).await;
    let copy = keep_copy(&cluster, restored);
    cluster.kill9(unaware);
    cluster.start(restored).await;
    let has_all = 3 - restored - unaware;
    let leader = cluster.wait_leader().await;
    write(&cluster, leader).await;

    let last_term = cluster.current_term(has_all).await;
    cluster.kill9(has_all);
    roll_back_disk(&cluster, restored, &copy);
    cluster.start(restored).await;
    cluster.start(unaware).await;
    let mut leader = cluster.wait_leader().await;
    // A node that has forgotten its vote may vote again in a term that already had a leader. The next term
    // had none.
    while cluster.current_term(leader).await <= last_term {
        cluster.kill9(leader);
        cluster.start(leader).await;
        leader = cluster.wait_leader().await;
    }
    cluster.put(leader, "/key/after", "1").await.expect(200);

    cluster.start(has_all).await;
    eventually(WAIT_TIMEOUT, || async {
        let ready = cluster.send(has_all, Request::get("/readyz")).await.map_err(|e| e.to_string())?;
        let is_reported = ready.status == 503 && ready.text().contains("are missing in the cluster");
        if is_reported { Ok(()) } else { Err(ready.text()) }
    })
    .await;
    // The other nodes continue, and accept the node again with an empty disk.
    let leader = cluster.wait_leader_among(&[restored, unaware]).await;
    cluster.put(leader, "/key/after", "2").await.expect(200);
    cluster.kill9(has_all);
    comes_back_empty(&cluster, has_all).await;
}

/// The followers know what the leader has applied, also after their own restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_the_running_leader_is_refused() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [leader, one, other] = roles(&cluster).await;
    cluster.pause(leader);
    let copy = keep_copy(&cluster, leader);
    cluster.resume(leader);
    write(&cluster, cluster.wait_leader().await).await;

    roll_back_disk(&cluster, leader, &copy);
    for i in [one, other] {
        cluster.stop(i).await;
        cluster.start(i).await;
    }
    cluster.spawn(leader);
    assert_eq!(cluster.wait_exit(leader).await, Some(1));
    assert!(cluster.has_logged(leader, "but it acknowledged entry"));
    expect_all_writes(&cluster, one).await;
}

/// The procedure of the recovery guide, for the worst case: each copy knows of a boot that the one before it lacks.
#[tokio::test(flavor = "multi_thread")]
async fn copies_that_were_made_one_at_a_time_become_one_cluster() {
    let cluster = Cluster::started(3, &[]).await;
    let mut copies = Vec::new();
    for i in 0..3 {
        cluster.ask_until(0, Request::put(format!("/key/before-{i}?forward=true&ack=all"), "1"), 200).await;
        cluster.stop(i).await;
        copies.push(keep_copy(&cluster, i));
        cluster.start(i).await;
        cluster.wait_leader().await;
    }
    (0..3).for_each(|i| roll_back_disk(&cluster, i, &copies[i]));
    (0..3).for_each(|i| cluster.spawn(i));

    wait_choice(&cluster, "node-1 and node-2", 2).await;
    paste(&wait_choice(&cluster, "node-3", 2).await).expect("resolved");
    wait_one_cluster(&cluster, &[0, 1, 2]).await;
    cluster.get(0, "/key/before-2?consistency=linearizable").await.expect(200);
}

/// No boot shows this rollback, and the older copies may use the terms of the newest one again.
#[tokio::test(flavor = "multi_thread")]
async fn the_newest_snapshot_of_running_nodes_can_be_chosen_after_the_others_have_continued() {
    let cluster = Cluster::started(3, &[("ELECTION", "lowest-id"), LONGER_ELECTION_TIMEOUT]).await;
    let (older, newest) = ([0, 1], 2);
    let snapshot = |i: usize| {
        cluster.pause(i);
        let copy = keep_copy(&cluster, i);
        cluster.resume(i);
        copy
    };
    cluster.ask_until(0, Request::put("/key/first?forward=true&ack=all", "1"), 200).await;
    let copies = older.map(snapshot);
    let successor = cluster.name(usize::from(cluster.wait_leader().await == 0));
    cluster.ask_until(0, Request::post(format!("/v1/leader?to={successor}"), ""), 200).await;
    write(&cluster, cluster.wait_leader().await).await;
    cluster.wait_equal_hashes().await;
    cluster.stop(newest).await;

    older.into_iter().for_each(|i| roll_back_disk(&cluster, i, &copies[i]));
    older.into_iter().for_each(|i| cluster.spawn(i));
    let leader = cluster.wait_leader_among(&older).await;
    for key in 0..2 * WRITES {
        cluster.put(leader, &format!("/key/new{key}"), "1").await.expect(200);
    }
    cluster.spawn(newest);
    wait_unready(&cluster, newest, FENCED).await;
    let choice = wait_choice(&cluster, "node-3", 2).await;
    cluster.put(leader, "/key/meanwhile", "1").await.expect(200);

    // A command that is interrupted after its first request can be finished.
    cluster.send_until(newest, Request::post("/v1/resolve?keep=node-3&recover=true", ""), 200).await;
    eventually(WAIT_TIMEOUT, || async { paste(&choice) }).await;
    wait_one_cluster(&cluster, &[0, 1, 2]).await;
    expect_all_writes(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_does_not_stop_voters_that_were_rolled_back_together() {
    let cluster = Cluster::new(4, &[]);
    let (voters, learner) = ([0, 1, 2], 3);
    let start = |i: usize| {
        cluster.spawn_with(i, &if i == 0 { cluster.env_alone(0) } else { cluster.env_to_join(i, 0) })
    };
    voters.into_iter().for_each(start);
    wait_one_cluster(&cluster, &voters).await;
    cluster.post(0, &format!("/v1/members?learner=true&url={}", cluster.url(learner)), "").await.expect(200);
    start(learner);
    wait_one_cluster(&cluster, &[0, 1, 2, learner]).await;

    voters.into_iter().for_each(|i| cluster.kill9(i));
    let copies = voters.map(|i| keep_copy(&cluster, i));
    voters.into_iter().for_each(start);
    write(&cluster, cluster.wait_leader_among(&voters).await).await;
    cluster.wait_equal_hashes().await;

    // The learner keeps running, and objects to each of them.
    voters.into_iter().for_each(|i| roll_back_disk(&cluster, i, &copies[i]));
    voters.into_iter().for_each(start);
    let leader = cluster.wait_leader_among(&voters).await;
    cluster.put(leader, "/key/new", "1").await.expect(200);
    wait_unready(&cluster, learner, "are missing in the cluster").await;

    (0..4).for_each(|i| cluster.kill9(i));
    let dirs = [leader, learner].map(|i| cluster.data_dir(i).display().to_string());
    let refused = bellwether(&["recover", &dirs[0], &dirs[1]]);
    assert!(!refused.status.success() && output_text(&refused).contains("has forked"), "{refused:?}");
    assert!(
        output_text(&refused).contains("50 keys") && output_text(&refused).contains("1 key,"),
        "{refused:?}"
    );

    (0..4).for_each(start);
    cluster.wait_leader_among(&voters).await;
    paste(&wait_choice(&cluster, "node-1, node-2 and node-3", 2).await).expect("resolved");
    wait_one_cluster(&cluster, &[0, 1, 2, learner]).await;
    cluster.get(learner, "/key/new?consistency=linearizable").await.expect(200);
    cluster.wait_text(learner, "/readyz", "this node is a learner").await;
}
