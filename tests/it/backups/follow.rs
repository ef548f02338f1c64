//! Continuous backups: any moment comes back as the cluster had it, or is refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use rustix::process::Signal;
use serde_json::json;
use tokio::process::Child;

use crate::backups::reads::{expect_failure, out, run};
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, Rng, WAIT_TIMEOUT, child, copy_dir, eventually, output_text,
    seed,
};

const ALL_KEYS: &str = "get k --prefix --output jsonl";

pub fn follow(cluster: &Cluster, dir: &Path, flags: &[&str]) -> Child {
    child::command(cluster)
        .args(["snapshot", "save", "--follow"])
        .arg(dir)
        .args(flags)
        .spawn()
        .expect("it runs")
}

fn newest(cluster: &Cluster) -> u64 {
    let reply = out(cluster, "get k/0 --json --linearizable");
    serde_json::from_str::<serde_json::Value>(&reply).expect("JSON")["storeRevision"]
        .as_u64()
        .expect("a revision")
}

/// Waits until a command with `--from` succeeds, and returns its output.
pub async fn wait_read(cluster: &Cluster, dir: &Path, command: &str) -> String {
    eventually(WAIT_TIMEOUT, || async {
        let output = run(cluster, &format!("{command} --from {}", dir.display()));
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
            .ok_or(output_text(&output))
    })
    .await
}

/// Waits until the backup has all that the cluster has, and returns that revision.
pub async fn caught_up(cluster: &Cluster, dir: &Path) -> u64 {
    let revision = newest(cluster);
    wait_read(cluster, dir, &format!("ls --at {revision}")).await;
    revision
}

pub async fn stop(mut archiver: Child) {
    child::signal(&archiver, Signal::TERM);
    assert_eq!(child::end(&mut archiver).await.code(), Some(143));
}

/// The files of all series, in order.
pub fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = entries(dir.to_owned()).flat_map(entries).collect();
    files.retain(|file| file.to_string_lossy().ends_with(ending));
    files.sort();
    files
}

/// Writes of every kind. Their outcomes do not matter, because the cluster's own history is the measure.
async fn write_until(cluster: Arc<Cluster>, seed: u64, has_ended: Arc<AtomicBool>) {
    let mut rng = Rng::new(seed);
    while !has_ended.load(Ordering::Relaxed) {
        let (key, value) = (format!("k/{}/{}", 1 + rng.below(4), rng.below(8)), rng.next());
        let request = match rng.below(10) {
            0 => Request::delete(format!("/v1/keys?prefix={}", &key[..4])),
            1 => Request::delete(format!("/key/{key}?forward=true")),
            2 => Request::put(format!("/key/{key}?forward=true&ttl=1h"), "1"),
            3 => Request::post(
                "/v1/txn",
                json!({"then": [{"put": key, "value": value}, {"put": "k/9", "value": 1}]}).to_string(),
            ),
            _ => Request::put(format!("/key/{key}?forward=true"), value.to_string()),
        };
        let _ = cluster.send(rng.below(3), request.header("content-type", "application/json")).await;
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_revision_comes_back_despite_failovers_and_kills() {
    let (seed, dir) = (seed(), tempfile::tempdir().expect("a directory"));
    println!("TEST_SEED={seed}");
    let (cluster, mut rng, dir) = (Arc::new(Cluster::started(3, &[]).await), Rng::new(seed), dir.path());
    cluster.put(0, "/key/k/0?forward=true", "0").await.expect(200);
    let flags = ["--every=2s", "--keep=1000"];
    let mut archiver = follow(&cluster, dir, &flags);
    let first = caught_up(&cluster, dir).await;

    let has_ended = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(write_until(cluster.clone(), seed, has_ended.clone()));
    for round in 0..6 {
        // The moment of the kill is part of the test's input.
        tokio::time::sleep(std::time::Duration::from_millis(rng.below(900) as u64)).await;
        archiver.kill().await.expect("it runs");
        archiver = follow(&cluster, dir, &flags);
        if round % 3 == 1 {
            let leader = cluster.wait_leader().await;
            cluster.kill9(leader);
            cluster.wait_leader_other_than(leader).await;
            caught_up(&cluster, dir).await;
            cluster.start(leader).await;
        }
    }
    has_ended.store(true, Ordering::Relaxed);
    writer.await.expect("no panic");
    cluster.wait_equal_hashes().await;
    let last = caught_up(&cluster, dir).await;
    stop(archiver).await;

    let status = out(&cluster, &format!("snapshot status {}", dir.display()));
    assert!(status.contains(&format!("revisions {first} to {last}")) && !status.contains("gap"), "{status}");
    let json = out(&cluster, &format!("snapshot status {} --json", dir.display()));
    let json: serde_json::Value = serde_json::from_str(&json).expect("only JSON");
    assert_eq!(json["verdict"], "complete");
    assert!(json["spans"][0]["firstRevision"] == first && json["spans"][0]["lastRevision"] == last, "{json}");
    assert!(last > first + 50 && files(dir, ".db.zst").len() > 1, "{status}");
    let mut random = || first + rng.below((last - first) as usize) as u64;
    for revision in [first, last].into_iter().chain((0..20).map(|_| random())) {
        let read = format!("{ALL_KEYS} --at {revision}");
        assert_eq!(
            out(&cluster, &format!("{read} --from {}", dir.display())),
            out(&cluster, &read),
            "{read}"
        );
    }
    for revision in [random(), random()] {
        let new = Cluster::new(1, &[LONGER_ELECTION_TIMEOUT]);
        let (data, port) = (new.data_dir(0), new.port(0));
        let place = format!("--data-dir {} --port {port} --node-id {}", data.display(), new.name(0));
        out(&new, &format!("snapshot restore {} --at {revision} {place}", dir.display()));
        new.start_alone(0).await;
        assert_eq!(
            out(&new, ALL_KEYS),
            out(&cluster, &format!("{ALL_KEYS} --at {revision}")),
            "at {revision}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_missing_or_truncated_file_is_named_and_gives_no_wrong_data() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    let read = |at: &str| run(&node, &format!("get k/0 --from {}{at}", dir.display()));
    // The full backup has revision 2, and the file with the number N ends at revision N + 1.
    for revision in 2..=5 {
        node.put(0, "/key/k/0", &revision.to_string()).await.expect(200);
        let archiver = follow(&node, dir, &[]);
        caught_up(&node, dir).await;
        stop(archiver).await;
    }

    let (full, third) = (&files(dir, ".db.zst")[0], &files(dir, ".changes")[2]);
    for file in [third, full] {
        let (intact, name) = (fs::read(file).expect("a file"), file.display().to_string());
        let flipped = |at: usize| [&intact[..at], &[!intact[at]], &intact[at + 1..]].concat();
        let mut versions =
            vec![Some(flipped(20)), Some(flipped(80)), Some(intact[..intact.len() / 2].to_vec())];
        versions.extend((file == third).then_some(None));
        for version in versions {
            version.map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes)).expect("changed");
            expect_failure(&run(&node, &format!("snapshot status {}", dir.display())), 1, &name);
            let json = run(&node, &format!("snapshot status {} --json", dir.display())).stdout;
            assert!(String::from_utf8_lossy(&json).contains(r#""verdict":"incomplete""#));
            expect_failure(&read(""), 1, &name);
            expect_failure(&read(" --at 5"), 1, &name);
            assert!(
                file == full || read(" --at 3").stdout == b"3\n",
                "what comes before the file is still there"
            );
        }
        fs::write(file, intact).expect("written");
    }

    // A copy may have caught the last file while it was written.
    let last = &files(dir, ".changes")[3];
    let bytes = fs::read(last).expect("a file");
    fs::remove_file(last).expect("removed");
    fs::write(last.with_extension("open"), &bytes[..80]).expect("written");
    expect_failure(&read(""), 0, "00000004.open: its last record is half written");
    assert_eq!(read("").stdout, b"4\n");
    let _archiver = follow(&node, dir, &[]);
    assert_eq!(wait_read(&node, dir, "get k/0 --at 5").await, "5\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_a_rollback_and_another_cluster_each_begin_a_series() {
    let (node, root) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let (dir, copy) = (&root.path().join("backups"), root.path().join("copy"));
    let write =
        async |value: &str| drop(node.ask_until(0, Request::put("/key/k/0", value.to_owned()), 200).await);
    let save_until = async |series: usize| {
        let archiver = follow(&node, dir, &[]);
        let count = || async {
            Some(files(dir, ".db.zst").len()).filter(|it| *it == series).ok_or("none".to_owned())
        };
        eventually(WAIT_TIMEOUT, count).await;
        archiver
    };
    write("1").await;
    let archiver = save_until(1).await;
    // A running backup does not lose what a compaction takes between two of its requests.
    write("2").await;
    write("3").await;
    out(&node, "compact --yes");
    assert_eq!(wait_read(&node, dir, "get k/0 --at 3").await, "2\n");
    expect_failure(
        &run(&node, &format!("snapshot save --follow {}", dir.display())),
        1,
        "another `snapshot save",
    );
    stop(archiver).await;

    write("4").await;
    write("5").await;
    out(&node, "compact --yes");
    node.stop(0).await;
    copy_dir(&node.data_dir(0), &copy);
    node.start(0).await;
    write("6").await;
    stop(save_until(2).await).await;

    // The other history has the same revisions and values, and only later times. These are known to the second.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    node.stop(0).await;
    node.wipe(0);
    copy_dir(&copy, &node.data_dir(0));
    node.start(0).await;
    write("6").await;
    stop(save_until(3).await).await;
    node.stop(0).await;
    node.wipe(0);
    node.start(0).await;
    write("7").await;
    stop(save_until(4).await).await;

    let from = |at: &str| run(&node, &format!("get k/0 --from {} --at {at}", dir.display()));
    let status = out(&node, &format!("snapshot status {}", dir.display()));
    assert!(
        status.contains("revisions 5 to 6 are missing") && status.contains("another cluster"),
        "{status}"
    );
    expect_failure(&from("5"), 1, "does not cover revision 5");
    expect_failure(&from("7"), 2, "ambiguous");
    assert_eq!(from("4").stdout, b"3\n");

    // The node came back empty, so the user chooses a series, which may have another name by then.
    expect_failure(&from("now"), 2, "unrelated clusters");
    let (newest, renamed) = (files(dir, ".db.zst").pop().expect("a full backup"), dir.join("empty"));
    fs::rename(newest.parent().expect("a series"), &renamed).expect("renamed");
    assert_eq!(out(&node, &format!("get k/0 --from {}", renamed.display())), "7\n");
    assert_eq!(from("now").stdout, b"6\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_selects_keys_leases_and_users() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let (dir, now) = (dir.path(), || crate::cli::revert::rfc3339(SystemTime::now()));
    node.put(0, "/key/k/0", "0").await.expect(200);
    let _archiver = follow(&node, dir, &[]);
    caught_up(&node, dir).await;
    out(&node, "role add early");
    node.put(0, "/key/k/week?ttl=7d", "1").await.expect(200);
    let written = SystemTime::now();
    // Times are exact to a second.
    let is_later =
        || async { written.elapsed().ok().filter(|it| it.as_millis() > 1100).ok_or("too soon".to_owned()) };
    eventually(WAIT_TIMEOUT, is_later).await;
    let before = now();
    wait_read(&node, dir, &format!("ls --at {before}")).await;
    out(&node, "role add late");
    out(&node, "del --prefix k/w --yes");
    caught_up(&node, dir).await;
    node.wait_text(0, "/metrics", "\nbellwether_backup_lag_seconds ").await;
    expect_failure(
        &run(&node, &format!("ls --from {} --at 2099-01-01T00:00Z", dir.display())),
        1,
        "does not cover",
    );
    assert_eq!(out(&node, &format!("history k/week --from {}", dir.display())), out(&node, "history k/week"));

    let new = Cluster::new(1, &[LONGER_ELECTION_TIMEOUT]);
    let place =
        format!("--data-dir {} --port {} --node-id {}", new.data_dir(0).display(), new.port(0), new.name(0));
    out(&new, &format!("snapshot restore --from {} --at {before} {place}", dir.display()));
    new.start_alone(0).await;
    new.wait_leader().await;
    expect_failure(&run(&new, "get k/week"), 0, "TTL 604800s");
    let roles = out(&new, "role list");
    assert!(roles.contains("early") && !roles.contains("late"), "{roles}");
}

#[tokio::test(flavor = "multi_thread")]
async fn covered_revisions_can_be_read_despite_corruption_elsewhere() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let dir = dir.path();
    out(&node, "role add reader");
    // Each run has a file of changes and at least one full backup.
    for revision in 2..=4 {
        node.put(0, "/key/k/0", &revision.to_string()).await.expect(200);
        let archiver = follow(&node, dir, &["--every=1s"]);
        let is_saved =
            || async { files(dir, &format!("-r{revision}.db.zst")).pop().ok_or("none".to_owned()) };
        eventually(WAIT_TIMEOUT, is_saved).await;
        stop(archiver).await;
    }
    let read = || run(&node, &format!("get k/0 --from {}", dir.display()));
    let corrupt = |file: &Path| {
        let mut bytes = fs::read(file).expect("a file");
        bytes[80] ^= 1;
        fs::write(file, bytes).expect("written");
    };

    // A copy of the closed files lacks the one that was open during the last full backup.
    let (changes, aside) = (files(dir, ".changes"), dir.join("aside"));
    fs::rename(&changes[2], &aside).expect("moved");
    out(&node, &format!("snapshot status {}", dir.display()));
    assert_eq!(read().stdout, b"4\n");
    fs::rename(&aside, &changes[2]).expect("moved");

    corrupt(&changes[0]);
    assert_eq!(read().stdout, b"4\n");
    files(dir, "-r4.db.zst").iter().for_each(|full| corrupt(full));
    expect_failure(&read(), 0, "-r4.db.zst");
    assert_eq!(read().stdout, b"4\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_s_clock_does_not_shift_a_time() {
    let (cluster, dir) = (
        Cluster::started(3, &[("LAB", "true"), LONGER_ELECTION_TIMEOUT]).await,
        tempfile::tempdir().expect("a directory"),
    );
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    cluster.put(follower, "/v1/lab/clock", r#"{"aheadMs": 3600000}"#).await.expect(200);
    eventually(WAIT_TIMEOUT, || async {
        let facts = cluster.get(follower, "/v1/facts").await.json();
        let mut members = facts["members"].as_array().into_iter().flatten();
        let behind = members.find(|it| {
            it["nodeId"] == cluster.name(leader)
                && it["clockAheadMs"].as_i64().is_some_and(|ms| ms < -3_000_000)
        });
        behind.map(drop).ok_or(facts.to_string())
    })
    .await;

    cluster.put(leader, "/key/k/0", "1").await.expect(200);
    let _archiver = follow(&cluster, dir.path(), &["--endpoint", &cluster.url(follower)]);
    caught_up(&cluster, dir.path()).await;
    let between = crate::cli::revert::rfc3339(crate::cli::revert::pause().await);
    cluster.put(leader, "/key/k/0", "2").await.expect(200);
    assert_eq!(wait_read(&cluster, dir.path(), &format!("get k/0 --at {between}")).await, "1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_stays_with_its_cluster_if_another_takes_a_retired_address() {
    let (cluster, dir) =
        (Cluster::new(3, &[LONGER_ELECTION_TIMEOUT]), tempfile::tempdir().expect("a directory"));
    cluster.start_alone(0).await;
    cluster.put(0, "/key/k/0?forward=true", "1").await.expect(200);
    let _archiver = follow(&cluster, dir.path(), &[]);
    caught_up(&cluster, dir.path()).await;

    // The stranger is next in the list when the first node restarts.
    cluster.start_with(1, &cluster.env_alone(1)).await;
    cluster.wait_leader_among(&[1]).await;
    cluster.stop(0).await;
    cluster.wait_text(1, "/metrics", "/v1/snapshot/changes").await;
    cluster.start_with(0, &cluster.env_alone(0)).await;

    let written = cluster.ask_until(0, Request::put("/key/k/0?forward=true", "2"), 200).await.json();
    assert_eq!(
        wait_read(&cluster, dir.path(), &format!("get k/0 --at {}", written["revision"])).await,
        "2\n"
    );
}
