//! Deletions on nearly full disks of unequal size, with the default reserve. The leader admits them by its own free
//! space, and must leave enough for members that have less.

use std::time::Duration;

use futures::StreamExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::time::sleep;

use crate::storage::disk_faults::SmallDiskCluster;
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, SmallDisk, WAIT_TIMEOUT, eventually, exclusive, others,
    run_ok, seed,
};

const MIB: u64 = 1 << 20;
const DISK_BYTES: u64 = 300 * MIB;
/// The tombstones of each group take 128 KiB, and those of all groups more than any member has free.
const GROUPS: usize = 240;
/// So many groups have a lease that expires.
const LEASES: usize = 80;

async fn write_group(cluster: &Cluster, group: usize, lease: Option<&str>) {
    let put = |n| json!({"put": format!("k/{group}/{n:0900}"), "value": 1, "lease": lease});
    let txn = json!({"then": Vec::from_iter((0..128).map(put))}).to_string();
    cluster.ask_until(0, Request::post("/v1/txn?forward=true", txn), 200).await;
}

async fn grant(cluster: &Cluster, ttl_s: u64) -> String {
    let granted = cluster.ask_until(0, Request::post(format!("/v1/leases?ttl={ttl_s}s"), ""), 200).await;
    granted.json()["lease"].as_str().expect("an id").to_owned()
}

/// A repeated compaction of the same revision is refused, which is as good.
async fn compact(cluster: &Cluster) {
    let newest = cluster.ask_until(0, Request::get("/v1/keys?limit=1&consistency=linearizable"), 200).await;
    cluster.post(0, &format!("/v1/compact?forward=true&revision={}", newest.json()["revision"]), "").await;
}

/// Gives all disks equally little space, until the nodes have flushed, have given their logs back, and have stopped
/// handing the leadership to the one that was filled last. Returns the leader.
async fn fill_equally(cluster: &Cluster, disks: &[SmallDisk], free: u64) -> usize {
    for _ in 0..16 {
        disks.iter().for_each(|disk| disk.fill(free));
        sleep(Duration::from_millis(500)).await;
    }
    cluster.wait_leader().await
}

/// Writes all groups, and then leaves so many bytes free on each disk, beginning with the leader's. The leases expire
/// only after that.
async fn fill(cluster: &Cluster, disks: &[SmallDisk], mut free: [u64; 3], leases: &[String]) {
    let filling = async {
        for group in 0..GROUPS {
            write_group(cluster, group, leases.get(group).map(String::as_str)).await;
        }
        free.rotate_right(fill_equally(cluster, disks, 40 * MIB).await);
        for _ in 0..4 {
            disks.iter().zip(free).for_each(|(disk, free)| disk.fill(free));
            sleep(Duration::from_millis(500)).await;
        }
    };
    let renewing = async {
        loop {
            let renew = |lease| cluster.ask_until(0, Request::put(format!("/v1/leases/{lease}"), ""), 200);
            futures::future::join_all(leases.iter().map(renew)).await;
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! { _ = renewing => {}, () = filling => {} }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much, and waits for expiries: .ci/run slow"]
async fn no_member_stops_that_had_16_mib_and_at_most_8_less_than_the_others() {
    let _alone = exclusive().await;
    let seed = seed();
    println!("reproduce: TEST_SEED={seed} cargo test --workspace --test it unequal_disks -- --ignored");
    let mut rng = SmallRng::seed_from_u64(seed);
    let started = SmallDiskCluster::with_disks_of(DISK_BYTES, &[LONGER_ELECTION_TIMEOUT]).await;
    let Some(SmallDiskCluster { disks, cluster }) = started else { return };

    // The first leader has the most, and one follower the least.
    let least = rng.random_range(16..=18) * MIB;
    let free = [least + 8 * MIB, least, least + rng.random_range(0..=8) * MIB];
    let mut leases = Vec::new();
    for _ in 0..LEASES {
        leases.push(grant(&cluster, rng.random_range(8..=14)).await);
    }
    fill(&cluster, &disks, free, &leases).await;

    let mut groups = Vec::from_iter(LEASES..GROUPS);
    groups.shuffle(&mut rng);
    let mut statuses = Vec::new();
    for group in groups {
        let leader = cluster.wait_leader().await;
        statuses
            .push(cluster.delete(leader, &format!("/v1/keys?prefix=k/{group}/&forward=true")).await.status);
        match rng.random_range(0..40) {
            0 => {
                cluster.kill9(leader);
                cluster.start(leader).await;
            }
            1 => {
                cluster.stop(leader).await;
                cluster.start(leader).await;
            }
            // An earlier compaction could free so much that no disk ever gets full.
            2 if statuses.iter().any(|it| *it == 507) => compact(&cluster).await,
            _ => sleep(Duration::from_millis(100)).await,
        }
        cluster.check().expect("no member has stopped");
    }

    assert!([200, 507].iter().all(|status| statuses.iter().any(|it| it == status)), "{statuses:?}");
    cluster.wait_equal_hashes().await;
    cluster.check().expect("no member has stopped");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much: .ci/run slow"]
async fn below_the_floor_old_tombstones_block_nothing_and_a_compaction_renews_the_allowance() {
    let started = SmallDiskCluster::with_disks_of(DISK_BYTES, &[LONGER_ELECTION_TIMEOUT]).await;
    let Some(SmallDiskCluster { disks, cluster }) = started else { return };
    let delete = |group| Request::delete(format!("/v1/keys?prefix=k/{group}/&forward=true"));
    for group in 0..40 {
        write_group(&cluster, group, None).await;
    }
    for group in 0..16 {
        cluster.ask_until(0, delete(group), 200).await;
    }
    fill_equally(&cluster, &disks, 12 * MIB).await;

    let mut next = 16;
    while cluster.ask(0, delete(next)).await.status == 200 && next < 40 {
        next += 1;
    }
    assert!((16 + 4..=16 + 8).contains(&next), "{} groups of 128 KiB were deleted", next - 16);

    compact(&cluster).await;
    cluster.ask_until(0, delete(next), 200).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much: .ci/run slow"]
async fn a_large_deletion_at_the_newest_revision_does_not_block_the_way_out() {
    let started = SmallDiskCluster::with_disks_of(DISK_BYTES, &[LONGER_ELECTION_TIMEOUT]).await;
    let Some(SmallDiskCluster { disks, cluster }) = started else { return };
    for group in (1000..1016).chain(2..6) {
        write_group(&cluster, group, None).await;
    }
    let leader = fill_equally(&cluster, &disks, 23 * MIB).await;
    for follower in others(leader) {
        disks[follower].fill(15 * MIB);
    }
    // Until they have checked their space.
    sleep(Duration::from_secs(1)).await;

    // The followers exceed their allowance with tombstones that no compaction can remove.
    cluster.delete(leader, "/v1/keys?prefix=k/10").await.expect(200);
    cluster.kill9(leader);
    let survivor = cluster.url(cluster.wait_leader_other_than(leader).await);
    run_ok(&["del", "--prefix", "k/", "--compact", "--yes", "--endpoint", &survivor]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "writes much: .ci/run slow"]
async fn a_part_of_keys_that_are_not_text_is_halved_too() {
    use base64::prelude::{BASE64_STANDARD, Engine};

    let started = SmallDiskCluster::with_disks_of(DISK_BYTES, &[LONGER_ELECTION_TIMEOUT]).await;
    let Some(SmallDiskCluster { disks, cluster }) = started else { return };
    for group in 0..12 {
        let key = |n| [&b"k/\xff"[..], format!("{group}/{n:0900}").as_bytes()].concat();
        let puts = (0..128).map(|n| json!({"request_put": {"key": BASE64_STANDARD.encode(key(n))}}));
        let txn = json!({"success": Vec::from_iter(puts)}).to_string();
        cluster.ask_until(0, Request::post("/v3/kv/txn", txn), 200).await;
    }
    let leader = fill_equally(&cluster, &disks, 12 * MIB).await;

    run_ok(&["del", "--prefix", "k/", "--compact", "--yes", "--endpoint", &cluster.url(leader)]);
    cluster.get(leader, "/v1/keys?prefix=k/").await.expect_json(200, json!({"count": 0}));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for expiries: .ci/run slow"]
async fn expiries_that_wait_for_room_keep_no_lock_from_ending() {
    let started = SmallDiskCluster::with_disks_of(DISK_BYTES, &[LONGER_ELECTION_TIMEOUT]).await;
    let Some(SmallDiskCluster { disks, cluster }) = started else { return };
    // Each TTL makes a lease. The allowance has room for about 500 of these keys.
    let writes = (0..1024).map(|n| Request::put(format!("/key/s/{n:01900}?ttl=20s&forward=true"), "1"));
    // These take what is left, until not even the key of a lock would fit.
    let short = (0..200).map(|n| Request::put(format!("/key/t/{n}?ttl=20s&forward=true"), "1"));
    futures::stream::iter(writes.chain(short))
        .for_each_concurrent(32, async |put| drop(cluster.ask_until(0, put, 200).await))
        .await;
    cluster.post(0, "/v1/locks/dead?ttl=23s", "").await.expect(200);
    let held = cluster.post(0, "/v1/locks/alive?ttl=600s", "").await.json();
    disks.iter().for_each(|disk| disk.fill(12 * MIB));

    let gone = async || {
        disks.iter().for_each(|disk| disk.fill(12 * MIB));
        let locks = cluster.get(0, "/v1/keys?prefix=locks/dead/").await.json();
        if locks["count"] == 0 { Ok(()) } else { Err(locks.to_string()) }
    };
    eventually(2 * WAIT_TIMEOUT, gone).await;
    let release = format!("/v1/locks/alive?lease={}", held["lease"].as_str().expect("an id"));
    cluster.delete(0, &release).await.expect(200);
    assert!(cluster.get(0, "/v1/keys?prefix=s/&limit=1").await.json()["count"].as_u64() > Some(256));
}
