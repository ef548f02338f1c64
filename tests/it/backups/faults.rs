//! Backups on the worst day: with full volumes, and with a node in any state.

use std::fs;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine};
use bellwether_testkit::in_every_state;
use bellwether_testkit::states::{NODE, Scenario, State};
use serde_json::json;
use tokio::process::Child;

use crate::backups::follow::{caught_up, files, follow, wait_read};
use crate::backups::reads::{out, run};
use crate::storage::disk_faults::{SMALL, SmallDiskCluster};
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, Rng, SHORT_LOGS, SmallDisk, WAIT_TIMEOUT, bare_command, child,
    env_number, eventually, output_text, seed, skip,
};

const MIB: u64 = 1 << 20;
const RESERVE: (&str, &str) = ("MIN_FREE_BYTES", "16MiB");

/// A JSON string that hardly compresses.
fn noise(rng: &mut Rng, bytes: usize) -> String {
    let random: Vec<u8> = (0..bytes * 3 / 32).flat_map(|_| rng.next().to_le_bytes()).collect();
    format!("\"{}\"", BASE64_STANDARD.encode(random))
}

async fn lag_seconds(node: &Cluster) -> Option<u64> {
    node.get(0, "/v1/facts").await.json()["backupLagSeconds"].as_u64()
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_keys_frees_a_full_disk_every_time() {
    // The log stays below the reserve, so only the database can make room.
    let (node, mut rng) =
        (Cluster::new(1, &[RESERVE, ("LOG_SEGMENT_BYTES", "1MiB"), LONGER_ELECTION_TIMEOUT]), Rng::new(1));
    let Ok(disk) = SmallDisk::mount(&node.data_dir(0), 96 * MIB).inspect_err(|why| skip(why)) else { return };
    node.start(0).await;
    node.wait_leader().await;

    for round in 0..2 {
        for key in 0..24 {
            let put = Request::put(format!("/key/{}/{round}/{key}", key % 2), noise(&mut rng, 240_000));
            node.ask_until(0, put, 200).await;
        }
        // A stop flushes the database.
        node.stop(0).await;
        node.start(0).await;
        node.wait_leader().await;
        disk.fill(15 * MIB);
        node.ask_until(0, Request::put("/key/small", "1"), 507).await;
        let blocks = || {
            std::os::unix::fs::MetadataExt::blocks(
                &node.data_dir(0).join("state.redb").metadata().expect("a file"),
            )
        };
        let full = blocks();

        out(&node, "del --prefix 0/ --yes");
        out(&node, "compact --yes");
        node.ask_until(0, Request::put("/key/small", "1"), 200).await;
        eventually(WAIT_TIMEOUT, || async {
            (512 * blocks() + MIB < 512 * full).then_some(()).ok_or(format!("{} blocks", blocks()))
        })
        .await;
        disk.make_room();
    }

    let before = out(&node, "export");
    node.kill9(0);
    node.start(0).await;
    node.wait_leader().await;
    assert!(out(&node, "export") == before, "the keys have changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_every_second_small_key_frees_a_full_disk() {
    let (node, mut rng) =
        (Cluster::new(1, &[RESERVE, ("LOG_SEGMENT_BYTES", "1MiB"), LONGER_ELECTION_TIMEOUT]), Rng::new(1));
    let Ok(disk) = SmallDisk::mount(&node.data_dir(0), 96 * MIB).inspect_err(|why| skip(why)) else { return };
    node.start(0).await;
    for batch in 0..100 {
        let puts = (0..100).map(|n| {
            let [key, value] = [format!("{}/{batch}/{n}", n % 2), noise(&mut rng, 700)];
            json!({"request_put": {"key": BASE64_STANDARD.encode(key), "value": BASE64_STANDARD.encode(value)}})
        });
        let txn = json!({"success": Vec::from_iter(puts)}).to_string();
        node.ask_until(0, Request::post("/v3/kv/txn", txn), 200).await;
    }
    // A stop flushes the database.
    node.stop(0).await;
    node.start(0).await;
    node.wait_leader().await;
    let kept = out(&node, "export --prefix 1/");
    disk.fill(14 * MIB);
    node.ask_until(0, Request::put("/key/small", "1"), 507).await;

    out(&node, "del --prefix 0/ --yes");
    out(&node, "compact --yes");
    node.ask_until(0, Request::put("/key/small", "1"), 200).await;
    node.kill9(0);
    node.start(0).await;
    node.wait_leader().await;
    assert!(out(&node, "export --prefix 1/") == kept, "the keys have changed");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits until the leader gives up on a follower: .ci/run slow"]
async fn a_follower_without_room_for_a_snapshot_keeps_running_and_says_so() {
    let (cluster, mut rng) = (Cluster::new(3, &[SHORT_LOGS, &SMALL].concat()), Rng::new(1));
    let Ok(disk) = SmallDisk::mount(&cluster.data_dir(2), 64 * MIB).inspect_err(|why| skip(why)) else {
        return;
    };
    cluster.start_all().await;
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    cluster.stop(2).await;
    let leader = cluster.wait_leader_among(&[0, 1]).await;
    // 8 MB in rows of just over a page, which take two.
    for batch in 0..38 {
        let put = |key| {
            format!(r#"{{"put":"{batch}/{key}","value":{},"encoding":"base64"}}"#, noise(&mut rng, 5_600))
        };
        let txn = format!(r#"{{"then":[{}]}}"#, Vec::from_iter((0..50).map(put)).join(","));
        cluster.ask_until(leader, Request::post("/v1/txn", txn), 200).await;
    }
    // The leader keeps entries for an absent member for a while.
    let needed = cluster.data_dir(leader).join("log/00000001.seg");
    eventually(WAIT_TIMEOUT, || async {
        cluster.put(leader, "/key/a", "1").await;
        if needed.exists() { Err("the log is not purged".to_owned()) } else { Ok(()) }
    })
    .await;

    // The snapshot itself fits, but not the new database.
    disk.fill(14 * MIB);
    cluster.start(2).await;
    cluster.wait_logged(2, "no room for a snapshot").await;
    assert!(cluster.runs(2) && disk.free() > 5 * MIB, "{} bytes are free", disk.free());

    // Now the database fits, but not together with the whole snapshot.
    cluster.stop(2).await;
    disk.make_room();
    disk.fill(22 * MIB);
    cluster.start(2).await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_stored_backups_count_also_after_a_restart() {
    let node = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    node.put(0, "/key/k/0", &noise(&mut Rng::new(1), 100_000)).await.expect(200);
    let volume = node.data_dir(0).with_file_name("volume");
    let Ok(disk) = SmallDisk::mount(&volume, 2 * MIB).inspect_err(|why| skip(why)) else { return };

    // The first changes fit, but no full backup does.
    disk.fill(32 << 10);
    let refused = run(&node, &format!("snapshot save {}/one.db", volume.display()));
    assert!(output_text(&refused).contains("make room on that volume"), "{refused:?}");
    let mut archiver = Archiver::start(&node, &volume);
    eventually(WAIT_TIMEOUT, || async { files(&volume, ".open").pop().ok_or("no changes".to_owned()) }).await;
    let facts = node.get(0, "/v1/facts").await.json();
    assert!(facts["backupAgeSeconds"].is_null() && facts["backupLagSeconds"].is_null(), "{facts}");

    disk.make_room();
    archiver.run_until(async || lag_seconds(&node).await.is_some()).await;
    disk.fill(0);
    node.put(0, "/key/k/1", &noise(&mut Rng::new(2), 100_000)).await.expect(200);
    archiver.run_until(async || lag_seconds(&node).await >= Some(3)).await;

    drop(archiver);
    node.kill9(0);
    node.start(0).await;
    assert!(lag_seconds(&node).await >= Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_without_a_full_backup_do_not_count() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let _archiver = follow(&node, dir.path(), &[]);
    node.wait_text(0, "/metrics", "\nbellwether_backup_lag_seconds ").await;
    files(dir.path(), ".db.zst").iter().for_each(|full| fs::remove_file(full).expect("removed"));
    eventually(WAIT_TIMEOUT, || async {
        lag_seconds(&node).await.filter(|lag| *lag >= 4).ok_or("fresh".to_owned())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tight_disk_loses_old_log_entries_but_not_those_that_a_restarted_member_needs() {
    let Some(SmallDiskCluster { disks, cluster }) = SmallDiskCluster::started(&SMALL).await else { return };
    // These values compress well, so only the log could fill the disks.
    let value = format!("\"{}\"", "v".repeat(500_000));
    for _ in 0..50 {
        cluster.send_until(0, Request::put("/key/a?forward=true", value.clone()), 200).await;
    }

    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    cluster.wait_equal_hashes().await;
    cluster.stop(follower).await;
    disks[leader].fill(12 * MIB);
    for _ in 0..3 {
        cluster.send_until(leader, Request::put("/key/a?forward=true", value.clone()), 200).await;
        crate::cli::revert::pause().await;
    }
    cluster.start(follower).await;
    cluster.wait_equal_hashes().await;
    assert!(!cluster.log(follower).contains("snapshot"), "{}", cluster.log(follower));
}

/// A continuous backup under a supervisor.
struct Archiver<'a> {
    node: &'a Cluster,
    dir: &'a Path,
    keep: u32,
    child: Child,
}

impl<'a> Archiver<'a> {
    fn start(node: &'a Cluster, dir: &'a Path) -> Self {
        Self { node, dir, keep: 1000, child: follow(node, dir, &["--every=2s", "--keep=1000"]) }
    }

    async fn run_until(&mut self, mut is_done: impl AsyncFnMut() -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !is_done().await {
            assert!(Instant::now() < deadline, "it did not happen; the backup has {:?}", files(self.dir, ""));
            if self.child.try_wait().expect("it ran").is_some() {
                self.child = follow(self.node, self.dir, &["--every=2s", &format!("--keep={}", self.keep)]);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    async fn kill(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill().await;
    }
}

/// The crate `backup` cuts the power of a series at each operation. Here the archiver is killed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn a_fresh_backup_can_be_restored_whichever_volume_is_full() {
    let (seed, node) = (seed(), Cluster::new(1, &[RESERVE, LONGER_ELECTION_TIMEOUT]));
    println!("reproduce: TEST_SEED={seed}");
    let [volume, temporary] = ["volume", "temporary"].map(|name| node.data_dir(0).with_file_name(name));
    let mounted = [(&node.data_dir(0), 96), (&volume, 24), (&temporary, 24)]
        .map(|(at, mib)| SmallDisk::mount(at, mib * MIB));
    let [Ok(data_disk), Ok(backup_disk), Ok(temporary_disk)] = mounted else {
        return skip("no mount namespace");
    };
    node.start(0).await;
    node.ask_until(0, Request::put("/key/k/0", "0"), 200).await;
    let (mut rng, mut archiver) = (Rng::new(seed), Archiver::start(&node, &volume));
    archiver.run_until(async || lag_seconds(&node).await.is_some()).await;
    let read = |arguments: &[&str]| -> Output {
        bare_command()
            .args(arguments)
            .arg("--from")
            .arg(&volume)
            .env("TMPDIR", &temporary)
            .output()
            .expect("it runs")
    };

    let mut acknowledged = vec![(SystemTime::UNIX_EPOCH, 0)];
    for round in 0..env_number("TEST_ROUNDS", 12) {
        let disks = [(&data_disk, 15 * MIB), (&backup_disk, rng.below(200_000) as u64), (&temporary_disk, 0)];
        let (disk, left) = disks[rng.below(3)];
        disk.fill(left);
        let until = Instant::now() + Duration::from_millis(rng.below(4000) as u64);
        archiver
            .run_until(async || {
                let count = acknowledged.len();
                node.put(0, &format!("/key/noise/{}", count % 8), &noise(&mut rng, 20_000)).await;
                if node.put(0, "/key/k/0", &count.to_string()).await.status == 200 {
                    acknowledged.push((SystemTime::now(), count));
                }
                Instant::now() > until
            })
            .await;
        archiver.kill().await;

        // The lag is rounded down.
        let asked_at = SystemTime::now();
        let fresh = asked_at - Duration::from_secs(lag_seconds(&node).await.expect("a lag") + 1);
        let promised = acknowledged.iter().rfind(|(at, _)| *at <= fresh).expect("the first one").1;
        let found = read(&["get", "k/0"]);
        let restored: Option<usize> = String::from_utf8_lossy(&found.stdout).trim().parse().ok();
        assert!(restored >= Some(promised), "round {round}: {promised} was promised: {found:?}");

        // The advice: make room, or lower --keep. Writes and backups resume.
        disk.make_room();
        archiver.keep = 2 + rng.below(3) as u32;
        node.ask_until(0, Request::put("/key/resumed", round.to_string()), 200).await;
        archiver
            .run_until(async || read(&["get", "resumed"]).stdout == format!("{round}\n").as_bytes())
            .await;
    }
    assert_eq!(fs::read_dir(&volume).expect("a directory").count(), 2, "one series, and the lock");
}

async fn saving_following_and_reverting_work(state: State) {
    let Some(scenario) = Scenario::start(state, &[]).await else { return };
    let (cluster, root) = (scenario.cluster(), tempfile::tempdir().expect("a directory"));
    let (dir, file) = (root.path().join("backups"), root.path().join("one.db"));
    cluster.ask_until(NODE, Request::put("/key/k/0?forward=true&ttl=1h", "1"), 200).await;
    cluster.wait_equal_hashes().await;
    let endpoints = [NODE, 0, 1].map(|i| cluster.url(i)).join(",");
    let _archiver = follow(cluster, &dir, &["--endpoint", &endpoints]);
    let saved = caught_up(cluster, &dir).await;
    cluster.ask_until(NODE, Request::delete("/key/k/0?forward=true"), 200).await;
    cluster.wait_equal_hashes().await;

    // In any state, a command fails, warns, or tells the truth.
    scenario.enter().await;
    let through_node = async |command: &str| {
        let mut process = child::command(cluster);
        process.args(command.split(' ')).args(["--endpoint", &cluster.url(NODE)]).stderr(Stdio::piped());
        // An operator interrupts a command that waits for its node.
        let output = tokio::time::timeout(Duration::from_secs(4), process.output()).await;
        output.ok().map(|output| output.expect("it runs")).filter(|output| output.status.success())
    };
    if let Some(said) = through_node(&format!("snapshot save {}", file.display())).await {
        let count = out(cluster, &format!("ls k/ --count --from {}", file.display()));
        assert!(count == "0\n" || output_text(&said).contains("may lack writes"), "{said:?}");
    }
    let revert = format!("revert --prefix k/ --from {} --at {saved} --yes", dir.display());
    let is_reverted = through_node(&revert).await.is_some();
    scenario.leave().await;

    // The operator has chosen the other history in a conflict.
    if !is_reverted || state == State::InConflict {
        out(cluster, &revert);
    }
    let key = cluster.ask_until(0, Request::get("/key/k/0?consistency=linearizable"), 200).await.json();
    assert!(key["lease"].is_string(), "{key}");
    cluster.ask_until(0, Request::put("/key/after?forward=true", "1"), 200).await;
    assert_eq!(wait_read(cluster, &dir, "get after").await, "1\n");
}

in_every_state!(
    #[ignore = "long: .ci/full long"]
    saving_following_and_reverting_work;
    #[ignore = "needs an earlier release: .ci/full upgrade, last release"]
);
