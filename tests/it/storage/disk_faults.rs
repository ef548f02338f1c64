//! Full and broken disks under real processes. Writes are refused in time, or the node stops. No acknowledged
//! write is lost, and the other nodes continue.
//!
//! Full disks are small file systems in memory. Errors come from `/v1/lab/disk`.

use std::fs;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::support::{Cluster, Lab, Observer, Request, Settings, SmallDisk, Workload, others, skip};

/// The size has room for the database, a few segments of the log, and the reserve.
const DISK_BYTES: u64 = 32 << 20;
/// Settings with which a node can run on such a disk.
pub const SMALL: [(&str, &str); 2] = [("LOG_SEGMENT_BYTES", "1048576"), ("MIN_FREE_BYTES", "8388608")];
pub const RESERVE_BYTES: u64 = 8 << 20;
/// The settings of the counter-test: no reserve, so the disk becomes completely full.
const NO_RESERVE: [(&str, &str); 2] = [("LOG_SEGMENT_BYTES", "65536"), ("MIN_FREE_BYTES", "0")];
const VALUE_BYTES: usize = 100_000;
const SOME_KEYS: usize = 50;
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
        Self::with_disks_of(DISK_BYTES, env).await
    }

    pub async fn with_disks_of(bytes: u64, env: &[(&str, &str)]) -> Option<Self> {
        let cluster = Cluster::new(3, env);
        let disks: Result<_, _> = (0..3).map(|i| SmallDisk::mount(&cluster.data_dir(i), bytes)).collect();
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

#[tokio::test(flavor = "multi_thread")]
async fn a_defragmentation_without_room_is_refused() {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&SMALL).await else { return };
    disks[0].fill(3 << 20);
    let refusal = cluster.post(0, "/v3/maintenance/defragment", "{}").await.expect(400).text();
    assert!(refusal.contains("Nothing was changed"), "{refusal}");

    disks[0].make_room();
    cluster.post(0, "/v3/maintenance/defragment", "{}").await.expect(200);
}
