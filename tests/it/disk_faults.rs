//! Full and broken disks under real processes. Writes are refused in time, or the node stops. No acknowledged
//! write is lost, and the other nodes continue.
//!
//! Full disks are small file systems in memory. Errors come from `/v1/lab/disk`.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Lab, Observer, Request, SHORT_LOGS, Settings, SmallDisk,
    WAIT_TIMEOUT, Workload, cut, eventually, exclusive, others, skip, wait_disk_fault_hit,
};

/// The size has room for the database, a few segments of the log, and the reserve.
const DISK_BYTES: u64 = 32 << 20;
/// Settings with which a node can run on such a disk.
pub const SMALL: [(&str, &str); 2] = [("LOG_SEGMENT_BYTES", "1048576"), ("MIN_FREE_BYTES", "8388608")];
pub const RESERVE_BYTES: u64 = 8 << 20;
/// The settings of the counter-test: no reserve, so the disk becomes completely full.
const NO_RESERVE: [(&str, &str); 2] = [("LOG_SEGMENT_BYTES", "65536"), ("MIN_FREE_BYTES", "0")];
const VALUE_BYTES: usize = 100_000;
const SOME_KEYS: usize = 50;
/// The longest delay of a slow disk. During a test, nothing reaches such a disk.
const STUCK_MS: u64 = 60_000;
/// More values than a small disk can hold.
const MANY_VALUES: usize = 2 * DISK_BYTES as usize / VALUE_BYTES;

/// Three nodes, each on a small disk. The disks are dropped before the cluster.
pub struct SmallDiskCluster {
    pub disks: Vec<SmallDisk>,
    pub cluster: Arc<Cluster>,
}

impl SmallDiskCluster {
    /// Reports a skip and returns `None` if no small disk can be mounted here.
    pub async fn started(env: &[(&str, &str)]) -> Option<Self> {
        let cluster = Cluster::new(3, env);
        let disks: Result<_, _> =
            (0..3).map(|i| SmallDisk::mount(&cluster.data_dir(i), DISK_BYTES)).collect();
        let disks = disks.inspect_err(|why| skip(&format!("no small disk can be mounted: {why}"))).ok()?;
        cluster.start_all().await;
        cluster.wait_leader().await;
        Some(Self { disks, cluster: Arc::new(cluster) })
    }
}

/// It hardly compresses, so it takes its size in the database, too.
fn value(key: usize) -> String {
    let mut rng = crate::support::Rng::new(key as u64);
    (0..VALUE_BYTES).map(|_| char::from(b'0' + rng.below(43) as u8)).collect()
}

async fn eventually_answers(cluster: &Cluster, at: usize, target: &str, status: u16) -> Value {
    cluster.send_until(at, Request::put(target, "1"), status).await.json()
}

async fn eventually_reads(cluster: &Cluster, at: usize, target: &str, status: u16) -> Value {
    cluster.send_until(at, Request::get(target), status).await.json()
}

async fn eventually_deletes(cluster: &Cluster, at: usize, target: &str) {
    cluster.send_until(at, Request::delete(target), 200).await.json();
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_reserve_growth_is_refused_and_the_rest_goes_on() {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&SMALL).await else { return };
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    for key in 0..SOME_KEYS {
        cluster.put(leader, &format!("/key/{key}"), "1").await.expect(200);
    }
    // No node has free space, so the leader stays the leader and refuses writes.
    for i in [follower, (leader + 2) % 3, leader] {
        disks[i].fill(RESERVE_BYTES / 2);
    }
    let refused = eventually_answers(&cluster, leader, "/key/more?forward=true", 507).await;
    assert_eq!(refused["outcome"], "not_applied", "{refused}");
    assert!(refused.to_string().contains("free some space"), "it says what to do: {refused}");
    let forwarded = eventually_answers(&cluster, follower, "/key/more?forward=true", 507).await;
    assert_eq!(forwarded["outcome"], "not_applied", "{forwarded}");
    // Requests that need no space still work, also after some time.
    for key in 0..SOME_KEYS {
        let target = format!("/key/{key}?forward=true");
        let read = format!("/key/{key}?consistency=linearizable");
        eventually_reads(&cluster, leader, &read, 200).await;
        eventually_deletes(&cluster, leader, &target).await;
        eventually_reads(&cluster, leader, &read, 404).await;
    }
    assert!(cluster.runs(leader));

    disks.iter().for_each(SmallDisk::make_room);
    eventually_answers(&cluster, leader, "/key/more?forward=true", 200).await;
    cluster.wait_equal_hashes().await;
}

/// As long as any voter has free space, that voter leads and writes continue.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_disk_space_transfers_leadership_to_a_voter_with_space() {
    for policy in ["raft", "lowest-id", "highest-id"] {
        let env = [&SMALL[..], &[("ELECTION", policy)]].concat();
        let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&env).await else { return };
        // Only this policy replaces a leader that works: another node may lead first, until node-3 takes over.
        if policy == "highest-id" {
            cluster.wait_leader_among(&[2]).await;
        }
        let old = cluster.wait_leader().await;
        disks[old].fill(RESERVE_BYTES / 2);
        let new = cluster.wait_leader_other_than(old).await;
        for key in 0..SOME_KEYS {
            eventually_answers(&cluster, old, &format!("/key/{key}?forward=true"), 200).await;
        }
        assert_ne!(cluster.wait_leader().await, old, "{policy}: it took the leadership back");
        // The last node with free space must also take over.
        disks[new].fill(RESERVE_BYTES / 2);
        let last = 3 - old - new;
        cluster.wait_leader_among(&[last]).await;
        eventually_answers(&cluster, old, "/key/more?forward=true", 200).await;
        cluster.wait_logged(old, "whose disk has more room").await;
    }
}

/// Continuous writes reach the reserve, but never fill the disk completely.
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_filled_by_writes_is_never_filled_to_its_end() {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&SMALL).await else { return };
    let leader = cluster.wait_leader().await;
    let acknowledged = write_until_refused(&cluster).await;
    println!("{acknowledged} values before the reserve, {} bytes left", disks[leader].free());
    assert!(disks.iter().all(|disk| disk.free() > 0));
    for key in 0..acknowledged {
        let read = format!("/key/{key}?consistency=linearizable");
        let read = eventually_reads(&cluster, leader, &read, 200).await;
        assert_eq!(read["value"], json!(value(key)), "key {key}");
        eventually_deletes(&cluster, leader, &format!("/key/{key}?forward=true")).await;
    }
    // Compaction frees space for other writes, although the file keeps its size.
    let revision = cluster.get(leader, "/status").await.json()["revision"].clone();
    let target = format!("/v1/compact?forward=true&revision={revision}");
    cluster.ask(leader, Request::new(http::Method::POST, target)).await.expect(200);
    assert!((0..3).all(|i| cluster.runs(i)));
}

/// Writes until the reserve is reached. Returns the number of acknowledged values.
async fn write_until_refused(cluster: &Cluster) -> usize {
    let mut acknowledged = 0;
    while acknowledged < MANY_VALUES {
        let body = json!(value(acknowledged)).to_string();
        let reply = cluster.put(0, &format!("/key/{acknowledged}?forward=true"), &body).await;
        match reply.status.as_u16() {
            200 => acknowledged += 1,
            507 => {
                reply.expect_json(507, json!({"outcome": "not_applied"}));
                return acknowledged;
            }
            // Debug builds on a busy machine may stall. The same value may be written again.
            429 | 503 | 504 => drop(cluster.wait_leader().await),
            _ => panic!("value {acknowledged}: {}", reply.text()),
        }
    }
    panic!("{acknowledged} values went onto disks without room for them")
}

/// The counter-tests: without a reserve, the disk becomes completely full, and the node stops instead of
/// acknowledging a write that it does not have.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_is_full_stops_and_loses_nothing() {
    full_to_the_end(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_is_full_stops_and_loses_nothing() {
    full_to_the_end(false).await;
}

async fn full_to_the_end(leads: bool) {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&NO_RESERVE).await else {
        return;
    };
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(&cluster, Settings { seed: 7, clients: 6 });
    workload.wait_progress(50).await;
    let leader = cluster.wait_leader().await;
    let victim = if leads { leader } else { (leader + 1) % 3 };
    disks[victim].fill(0);
    expect_failed(&cluster, victim, "No space left").await;
    // A start on a full disk fails with the same clear error.
    assert_eq!(cluster.try_start(victim).await, Err(Some(1)));
    cluster.wait_leader_among(&others(victim)).await;
    workload.wait_progress(50).await;
    disks[victim].make_room();
    cluster.start(victim).await;
    cluster.wait_leader().await;
    workload.wait_progress(50).await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
    cluster.wait_equal_hashes().await;
}

/// Expects that the node has stopped by itself with an error, and has logged the reason.
async fn expect_failed(cluster: &Cluster, i: usize, why: &str) {
    assert_eq!(cluster.wait_exit(i).await, Some(1), "{}", cluster.log(i));
    let log = cluster.log(i);
    assert!(log.contains(why), "it does not say {why:?}:\n{log}");
    assert!(!log.contains("panicked"), "{log}");
}

impl Lab {
    /// Makes the next call of this kind fail, on files whose path contains `path`.
    async fn fail_disk(&self, at: usize, fault: &str, path: &str) {
        let rules = json!({"fail": fault, "path": path}).to_string();
        self.cluster.ask(at, Request::put("/v1/lab/disk", rules)).await.expect(200);
    }

    /// Makes every sync of files whose path contains `path` take so much longer.
    async fn slow_disk(&self, at: usize, path: &str, delay_ms: u64) {
        let rules = json!({"fail": "slow", "path": path, "delayMs": delay_ms}).to_string();
        self.cluster.ask(at, Request::put("/v1/lab/disk", rules)).await.expect(200);
    }
}

/// One fault after another, each on a leader and on a follower, while clients write.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "one cluster for each fault: .ci/run slow"]
async fn a_disk_that_fails_ends_its_node_and_loses_nothing() {
    let lab = Lab::started().await;
    let cluster = &lab.cluster;
    let observer = Observer::start(&cluster.ports());
    let workload = Workload::start(cluster, Settings { seed: 8, clients: 6 });
    let faults = [
        ("sync", ".seg", "failed to sync"),
        ("sync", "state.redb", "failed to sync"),
        ("full", ".seg", "no storage space"),
        ("full", "state.redb", "no storage space"),
    ];
    for (number, (fault, path, why)) in faults.into_iter().enumerate() {
        for leads in [true, false] {
            let leader = cluster.wait_leader().await;
            let victim = if leads { leader } else { (leader + 1 + number % 2) % 3 };
            println!("{fault} of {path} at {} (leads: {leads})", cluster.name(victim));
            lab.fail_disk(victim, fault, path).await;
            expect_failed(cluster, victim, why).await;
            cluster.wait_leader_among(&others(victim)).await;
            workload.wait_progress(20).await;
            let _ = fs::remove_file(cluster.log_path(cluster.name(victim)));
            cluster.start(victim).await;
        }
    }
    lab.expect_healthy().await;
    workload.finish().await;
    observer.expect_one_leader_per_term();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_store_stops_its_node_without_another_write() {
    let env = [("LAB", "true"), ("HASH_CHECK_INTERVAL_MS", "0")];
    let lab = Lab { cluster: Arc::new(Cluster::started(1, &env).await) };
    lab.fail_disk(0, "full", "state.redb").await;
    // The flush of an earlier entry may stop the node before it responds.
    let _ = lab.cluster.send(0, Request::put("/key/a", json!(value(0).repeat(3)).to_string())).await;
    expect_failed(&lab.cluster, 0, "the disk of DATA_DIR is full").await;
}

/// A single node has no other copy of its writes. So a write that its disk failed to sync must not be
/// acknowledged, although the next sync would succeed.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_whose_sync_failed_is_not_acknowledged() {
    for ack in ["leader", "quorum", "all"] {
        let lab = Lab { cluster: Arc::new(Cluster::started(1, &[("LAB", "true")]).await) };
        let cluster = &lab.cluster;
        cluster.put(0, "/key/before", "1").await.expect(200);
        lab.fail_disk(0, "sync", ".seg").await;
        for key in ["first", "second"] {
            let target = format!("/key/{key}?ack={ack}");
            if let Ok(reply) = cluster.send(0, Request::put(target, "1")).await {
                assert!(reply.status.as_u16() >= 500, "{ack}: {}", reply.text());
                assert_ne!(reply.json()["outcome"], "applied", "{}", reply.text());
            }
        }
        expect_failed(cluster, 0, "failed to sync").await;
        cluster.start(0).await;
        cluster.wait_leader().await;
        let read = cluster.get(0, "/key/before?consistency=linearizable").await;
        read.expect_json(200, json!({"value": 1}));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_faults_can_be_injected_only_in_lab_mode() {
    let cluster = Cluster::started(1, &[]).await;
    for request in [Request::get("/v1/lab/disk"), Request::put("/v1/lab/disk", r#"{"fail":"sync"}"#)] {
        let reply = cluster.ask(0, request).await.expect_json(404, json!({"error": "Not found"}));
        assert!(reply.text().contains("--lab"), "{}", reply.text());
    }
    let lab = Cluster::started(1, &[("LAB", "true")]).await;
    lab.put(0, "/v1/lab/disk", r#"{"fail":"read"}"#).await.expect(400);
    lab.put(0, "/v1/lab/disk", r#"{"fail":"sync","path":"nowhere"}"#).await.expect(200);
    let state = lab.get(0, "/v1/lab/disk").await;
    state.expect_json(200, json!({"armed": {"fail": "sync", "path": "nowhere"}, "struck": 0}));
    lab.put(0, "/v1/lab/disk", r#"{"fail":null}"#).await.expect_json(200, json!({"armed": null}));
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
        eventually_answers(cluster, new, "/key/a", 200).await;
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
    let began = std::time::Instant::now();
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
    cluster.get(follower, "/key/a").await.expect_json(200, json!({"value": 1}));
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

#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_without_room_is_refused() {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&SMALL).await else { return };
    disks[0].fill(3 << 20);
    let refusal = cluster.post(0, "/v3/maintenance/defragment", "{}").await.expect(400).text();
    assert!(refusal.contains("Nothing was changed"), "{refusal}");

    disks[0].make_room();
    cluster.post(0, "/v3/maintenance/defragment", "{}").await.expect(200);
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
