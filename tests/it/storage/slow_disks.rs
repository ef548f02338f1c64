//! Slow and hanging disks under real processes. The delays come from `/v1/lab/disk`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Lab, Request, SHORT_LOGS, WAIT_TIMEOUT, cut, eventually,
    exclusive, others, wait_disk_fault_hit,
};

/// The longest delay of a slow disk. During a test, nothing reaches such a disk.
const STUCK_MS: u64 = 60_000;

impl Lab {
    /// Makes every sync of files whose path contains `path` take so much longer.
    async fn slow_disk(&self, at: usize, path: &str, delay_ms: u64) {
        let rules = json!({"fail": "slow", "path": path, "delayMs": delay_ms}).to_string();
        self.cluster.ask(at, Request::put("/v1/lab/disk", rules)).await.expect(200);
    }
}

/// Votes must be on disk before they count, and the disks of a cloud often take this long.
#[tokio::test(flavor = "multi_thread")]
async fn slow_disks_elect_a_leader_again() {
    for (policy, delay_ms) in [("raft", 120), ("lowest-id", 250), ("highest-id", 120)] {
        let lab = Lab::started_with(&[("ELECTION", policy)]).await;
        let cluster = &lab.cluster;
        for i in 0..cluster.len() {
            lab.slow_disk(i, ".seg", delay_ms).await;
        }
        // A leader that is transferring leadership, or that no majority has answered yet, refuses writes.
        let wait_written = |node| {
            eventually(WAIT_TIMEOUT, move || async move {
                let reply = cluster.put(node, "/key/a?forward=true", "1").await;
                let refused = || format!("{policy}, {delay_ms} ms: {}", reply.text());
                if reply.status == 200 { Ok(()) } else { Err(refused()) }
            })
        };
        wait_written(0).await;
        let leader = cluster.wait_leader().await;
        cluster.kill9(leader);
        let next = cluster.wait_leader_among(&others(leader)).await;
        wait_written(next).await;
    }
}

/// The third node's election timeout ends while it saves its vote for the new leader.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for slow disks: .ci/run slow"]
async fn a_transfer_on_slow_disks_takes_one_term() {
    let _alone = exclusive().await;
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let mut leader = cluster.wait_leader().await;
    for i in 0..cluster.len() {
        lab.slow_disk(i, ".seg", 300).await;
    }

    for _ in 0..6 {
        let (term, [next, _]) = (lab.term(leader).await, others(leader));
        let transfer = Request::post(format!("/v1/leader?to={}", cluster.name(next)), "");
        cluster.ask_until(leader, transfer, 200).await;
        cluster.ask_until(next, Request::put("/key/a?forward=true", "1"), 200).await;
        assert_eq!(lab.term(next).await, term + 1);
        leader = next;
    }
}

/// The disks were quick until now, so the nodes do not expect the delay.
#[tokio::test(flavor = "multi_thread")]
async fn disks_that_become_slow_cost_no_leader() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    for key in 0..20 {
        cluster.put(leader, &format!("/key/{key}"), "1").await.expect(200);
    }
    let term = lab.term(leader).await;
    for i in 0..cluster.len() {
        lab.slow_disk(i, ".seg", 800).await;
    }
    for key in 0..3 {
        let put = Request::put(format!("/key/{key}?timeout=60s"), "2").timeout(WAIT_TIMEOUT);
        cluster.ask(leader, put).await.expect(200);
    }
    assert_eq!(lab.term(leader).await, term);
}

/// The node can still send heartbeats, so only its own decision ends its leadership.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_transfers_leadership() {
    for policy in ["raft", "highest-id"] {
        let lab = Lab::started_with(&[("ELECTION", policy)]).await;
        let cluster = &lab.cluster;
        let old = cluster.wait_leader().await;
        cluster.put(old, "/key/a", "1").await.expect(200);
        lab.slow_disk(old, ".seg", STUCK_MS).await;
        // The write stays unanswered, and makes the node notice its disk.
        let unanswered = cluster.put(old, "/key/a?timeout=10ms", "2").await;
        assert_eq!(unanswered.status, 504, "{}", unanswered.text());
        let new = cluster.wait_leader_among(&others(old)).await;
        cluster.send_until(new, Request::put("/key/a", "1"), 200).await;
        let ready = cluster.ask_until(old, Request::get("/readyz"), 503).await.text();
        assert!(ready.contains("disk does not finish its writes"), "{policy}: {ready}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_hangs_is_not_ready_and_no_candidate() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    lab.slow_disk(follower, ".seg", STUCK_MS).await;
    cluster.put(leader, "/key/a", "1").await.expect(200);
    cluster.ask_until(follower, Request::get("/readyz"), 503).await;

    // Longer than any lease, and than the time after which the leader connects again.
    let began = Instant::now();
    while began.elapsed().as_secs() < 4 {
        let ready = cluster.get(follower, "/readyz").await.expect(503).text();
        assert!(ready.contains("disk does not finish its writes"), "{ready}");
        assert_eq!(cluster.status(follower).await.expect("it answers")["role"], "follower");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

/// A member that starts makes the others write its boot id to the file `peers`.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_keeps_serving_while_it_cannot_persist_a_member_s_boot() {
    let lab = Lab::started_with(&[LONGER_ELECTION_TIMEOUT]).await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let term = cluster.status(leader).await.expect("it answers")["term"].clone();
    lab.slow_disk(leader, "peers", STUCK_MS).await;

    let restarted = others(leader)[0];
    cluster.kill9(restarted);
    cluster.start(restarted).await;
    wait_disk_fault_hit(cluster, leader).await;

    cluster.put(leader, "/key/a", "1").await.expect(200);
    assert_eq!(cluster.status(leader).await.expect("it answers")["term"], term);
}

/// The other nodes are a majority, so the write is committed. If the node showed the write and then lost it
/// in a crash, its local reads would go back in time.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_shows_nothing_that_its_own_disk_does_not_have() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    // After a slow write, a node leaves the disk to another thread, and hears from the leader meanwhile.
    lab.slow_disk(follower, ".seg", 20).await;
    cluster.put(leader, "/key/a", "1").await.expect(200);
    cluster.get(follower, "/key/a?consistency=linearizable").await.expect_json(200, json!({"value": 1}));
    lab.slow_disk(follower, ".seg", STUCK_MS).await;
    cluster.put(leader, "/key/a", "2").await.expect(200);
    // This read asks the leader what is committed, and waits until the follower has applied it.
    let newest = cluster.get(follower, "/key/a?consistency=linearizable&timeout=1s").await;
    assert_ne!(newest.status, 200, "{}", newest.text());
    cluster.get(follower, "/key/a?consistency=local").await.expect_json(200, json!({"value": 1}));
}

/// A large database takes minutes to install. Here a slow sync takes longer than a leader keeps entries for a member
/// that does not respond.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a slow disk: .ci/run slow"]
async fn a_follower_that_installs_slowly_under_writes_needs_one_snapshot() {
    let lab = Lab::started_with(&[SHORT_LOGS, &[LONGER_ELECTION_TIMEOUT]].concat()).await;
    let cluster = &lab.cluster;
    let leader = cluster.wait_leader().await;
    let [behind, healthy] = others(leader);
    let writing = async {
        loop {
            cluster.put(leader, "/key/a", "1").await.expect(200);
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };

    let catching_up = async {
        lab.set_all_faults(behind, cut()).await;
        cluster.wait_logged(leader, "sending a snapshot").await;
        lab.slow_disk(behind, "state.redb.new", 26_000).await;
        lab.heal().await;
        wait_disk_fault_hit(cluster, behind).await;
        // The sync that has begun stays slow.
        cluster.put(behind, "/v1/lab/disk", r#"{"fail":null}"#).await.expect(200);
        cluster.wait_text(leader, "/status", "\"snapshot\":{").await;
        // The leader and the installing node would be a majority that commits nothing.
        let removal = Request::delete(format!("/v1/members/{}", cluster.name(healthy)));
        let refused = cluster.ask(leader, removal).await.text();
        assert!(refused.contains("only 1 of the 2 remaining voters"), "{refused}");

        eventually(WAIT_TIMEOUT * 3, || async {
            let read = cluster.get(behind, "/key/a?consistency=linearizable&timeout=1s").await;
            if read.status == 200 { Ok(()) } else { Err(read.text()) }
        })
        .await;
    };
    tokio::select! { _ = writing => {}, () = catching_up => {} }

    cluster.wait_equal_hashes().await;
    let log = cluster.log(behind);
    assert_eq!(log.matches("installed a snapshot").count(), 1, "{log}");
}

/// The log takes all writes, but the database gets none of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a slow disk: .ci/run slow"]
async fn writes_are_refused_when_the_disk_does_not_keep_up() {
    let lab = Lab { cluster: Arc::new(Cluster::started(1, &[("LAB", "true")]).await) };
    let cluster = &lab.cluster;
    lab.slow_disk(0, "state.redb", STUCK_MS).await;
    let value = json!("x".repeat(1_000_000)).to_string();
    let mut keys = 0..100;
    let (key, refused) = loop {
        let key = keys.next().expect("the node takes more than its memory should hold");
        let put = Request::put(format!("/key/{key}?timeout=60s"), value.clone()).timeout(WAIT_TIMEOUT);
        let reply = cluster.ask(0, put).await;
        if reply.status != 200 {
            break (key, reply);
        }
    };
    assert!(refused.header("retry-after").is_some(), "{refused:?}");
    let refused = refused.expect_json(429, json!({"outcome": "not_applied"}));
    assert!(refused.text().contains("the disk does not keep up"), "{}", refused.text());
    cluster.get(0, &format!("/key/{key}?consistency=linearizable")).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for slow disks: .ci/run slow"]
async fn writes_commit_although_they_keep_arriving_at_very_slow_disks() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    slow_down(&lab, &[0, 1, 2], 2000).await;

    let write = async {
        loop {
            cluster.put(0, "/key/b?forward=true&timeout=300ms", "1").await;
        }
    };
    let revision = cluster.status(0).await.expect("a status")["revision"].as_u64().expect("a number");
    tokio::select! {
        () = write => {}
        () = cluster.wait_status(0, |status| status["revision"].as_u64() > Some(revision + 20)) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_does_not_count_on_followers_whose_disks_hang() {
    let lab = Lab::started_with(&[LONGER_ELECTION_TIMEOUT]).await;
    let leader = lab.cluster.wait_leader().await;
    slow_down(&lab, &others(leader), STUCK_MS).await;
    lab.cluster.put(leader, "/key/a?timeout=10ms", "2").await;
    lab.cluster.wait_status(leader, |status| status["role"] != "leader").await;
}

/// Begins with one short delay, after which the nodes leave their disks to another thread.
async fn slow_down(lab: &Lab, nodes: &[usize], delay_ms: u64) {
    for i in nodes {
        lab.slow_disk(*i, ".seg", 20).await;
    }
    lab.cluster.ask_until(0, Request::put("/key/a?forward=true&ack=all", "1"), 200).await;
    for i in nodes {
        lab.slow_disk(*i, ".seg", delay_ms).await;
    }
}

/// The guarantee for leases depends on this. A write waits for the fsync that is under way, and for its own.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for slow disks: .ci/run slow"]
async fn frequent_writes_wait_for_only_two_slow_fsyncs() {
    const FSYNC: Duration = Duration::from_millis(1500);
    let _alone = exclusive().await;
    let cluster = Cluster::started(3, &[("LAB", "true"), ("REQUEST_TIMEOUT_MS", "30000")]).await;
    let clients = [0, 1, 2].map(|i| Etcd::at(&cluster, i));
    // The leader records a member's boot at its first message, which takes two fsyncs once.
    for client in &clients {
        client.put("a", "0", 0).await.expect("written");
    }
    let slow = json!({"fail": "slow", "delayMs": FSYNC.as_millis()}).to_string();
    for i in 0..cluster.len() {
        cluster.put(i, "/v1/lab/disk", &slow).await.expect(200);
    }

    let writes = (0..600).map(async |number| {
        tokio::time::sleep(Duration::from_millis(10) * number).await;
        let began = Instant::now();
        clients[number as usize % 3].put("a", "1", 0).await.expect("written");
        began.elapsed()
    });
    let longest = futures::future::join_all(writes).await.into_iter().max().expect("some writes");
    assert!((FSYNC..3 * FSYNC).contains(&longest), "{longest:?}");
}

/// `doctor` recommends this transfer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for slow disks: .ci/run slow"]
async fn a_leader_hands_over_while_a_write_waits_for_its_slow_disk() {
    let _alone = exclusive().await;
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let old = cluster.wait_leader().await;
    cluster.put(old, "/key/a?ack=all", "0").await.expect(200);
    // After a second, the leader also begins to hand over by itself.
    lab.slow_disk(old, ".seg", 1200).await;

    let before = cluster.get(old, "/status").await.json()["lastLogIndex"].clone();
    let (written, moved) = tokio::join!(cluster.put(old, "/key/a", "1"), async {
        cluster.wait_status(old, |status| status["lastLogIndex"] != before).await;
        cluster.post(old, "/v1/leader", "").await
    });
    written.expect(200);
    moved.expect(200);
}
