//! Databases that are corrupted while their node runs. No client sees the corruption, and the node repairs itself.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use serde_json::json;

use crate::support::{
    Cluster, Files, LONGER_ELECTION_TIMEOUT, Request, Settings, WAIT_TIMEOUT, Workload, bellwether,
    eventually, open_files, others, output_text, seed,
};

const QUICK_SCRUB: (&str, &str) = ("SCRUB_INTERVAL_MS", "200");
const NO_SCRUB: (&str, &str) = ("SCRUB_INTERVAL_MS", "0");
const REPAIRED: &str = "Repaired the database with a snapshot from";
const BALANCE: &str = "balance=1000000";

async fn put_balance(cluster: &Cluster) {
    cluster.put(0, "/key/account?forward=true&ack=all", &json!(BALANCE).to_string()).await.expect(200);
}

async fn expect_balance(cluster: &Cluster, i: usize) {
    let read = Request::get("/key/account?consistency=linearizable");
    cluster.send_until(i, read, 200).await.expect_json(200, json!({"value": BALANCE}));
}

/// Waits until the node's database has the balance, and flips a bit of its first digit. Free pages may have it, too.
async fn flip_balance(cluster: &Cluster, i: usize) {
    let path = cluster.data_dir(i).join("state.redb");
    let places = eventually(WAIT_TIMEOUT, || async {
        let table = fs::read(&path).map_err(|error| error.to_string())?;
        let places = table.windows(BALANCE.len()).enumerate().filter(|(_, text)| *text == BALANCE.as_bytes());
        Some(places.map(|(at, _)| at as u64).collect::<Vec<_>>())
            .filter(|it| !it.is_empty())
            .ok_or("not flushed".to_owned())
    })
    .await;

    let file = File::options().write(true).open(&path).expect("a table");
    for place in places {
        file.write_all_at(b"9", place + "balance=".len() as u64).expect("written");
    }
}

/// Waits for the node's `nth` repair, and until it serves again. The log leaves out repeated warnings, but no start.
async fn wait_repaired(cluster: &Cluster, i: usize, nth: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let log = cluster.log(i);
        if log.contains(REPAIRED) && log.matches("Starting again").count() == nth { Ok(()) } else { Err(log) }
    })
    .await;
    cluster.send_until(i, Request::get("/readyz"), 200).await;
}

async fn put_fillers(cluster: &Cluster) {
    let filler = json!("x".repeat(1000)).to_string();
    for key in 0..20 {
        cluster.put(0, &format!("/key/filler/{key}?forward=true&ack=all"), &filler).await.expect(200);
    }
}

/// The balance lies between other rows. A start reads the first page of rows, and each flush replaces the last one.
async fn cluster_with_balance(size: usize, env: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::started(size, env).await;
    put_fillers(&cluster).await;
    put_balance(&cluster).await;
    put_fillers(&cluster).await;
    for i in 0..size {
        // This flushes the database.
        cluster.post(i, "/v3/maintenance/defragment", "{}").await.expect(200);
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_and_then_a_follower_repair_themselves_under_writes() {
    let seed = seed();
    println!("TEST_SEED={seed}");
    let cluster = Arc::new(cluster_with_balance(3, &[QUICK_SCRUB]).await);
    let workload = Workload::start(&cluster, Settings { seed, clients: 4 });
    workload.wait_progress(50).await;

    let leader = cluster.wait_leader().await;
    let member = cluster.status(leader).await.expect("a status")["memberId"].clone();
    flip_balance(&cluster, leader).await;
    wait_repaired(&cluster, leader, 1).await;
    workload.wait_progress(50).await;

    let next = cluster.wait_leader().await;
    let follower = others(leader).into_iter().find(|other| *other != next).expect("two others");
    flip_balance(&cluster, follower).await;
    wait_repaired(&cluster, follower, 1).await;
    workload.wait_progress(50).await;

    workload.finish().await;
    cluster.wait_equal_hashes().await;
    for i in 0..3 {
        expect_balance(&cluster, i).await;
        assert!(!cluster.has_logged(i, "ALARM") && !cluster.has_logged(i, "panicked"), "{}", cluster.log(i));
    }
    assert!(member.is_string() && cluster.status(leader).await.expect("a status")["memberId"] == member);
    let kept = fs::read(cluster.data_dir(leader).join("state.redb.damaged")).expect("the corrupt database");
    assert!(kept.windows(9).any(|text| text == b"balance=9"));

    let report = output_text(&bellwether(&["doctor", "--endpoint", &cluster.url(0)]));
    assert!(
        report.contains(&format!("{} has repaired a corrupt database", cluster.name(leader))),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_database_and_one_of_another_cluster_are_replaced_too() {
    let (cluster, other) = (Cluster::started(3, &[]).await, Cluster::started(1, &[]).await);
    other.put(0, "/key/account", "\"foreign\"").await.expect(200);
    other.stop(0).await;
    let table = |cluster: &Cluster, i| cluster.data_dir(i).join("state.redb");
    cluster.stop(1).await;
    let older = fs::read(table(&cluster, 1)).expect("a table");
    cluster.start(1).await;
    cluster.wait_leader().await;
    put_balance(&cluster).await;
    cluster.wait_equal_hashes().await;

    let foreign = fs::read(table(&other, 0)).expect("a table");
    for (i, wrong, cause) in [(1, older, "is an older copy"), (2, foreign, "belongs to another cluster")] {
        cluster.stop(i).await;
        fs::write(table(&cluster, i), wrong).expect("written");
        cluster.start(i).await;
        cluster.wait_logged(i, REPAIRED).await;
        cluster.wait_logged(i, cause).await;
        expect_balance(&cluster, i).await;
    }
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_from_before_the_others_joined_is_repaired_and_is_not_foreign() {
    let cluster = Cluster::new(3, &[]);
    let table = |i| cluster.data_dir(i).join("state.redb");
    cluster.start_alone(0).await;
    put_balance(&cluster).await;
    cluster.stop(0).await;
    let of_founder_alone = fs::read(table(0)).expect("a table");
    cluster.start_alone(0).await;
    for i in [1, 2] {
        cluster.start_with(i, &cluster.env_to_join(i, 0)).await;
        cluster.send_until(i, Request::get("/readyz"), 200).await;
    }
    cluster.wait_equal_hashes().await;

    cluster.stop(0).await;
    fs::write(table(0), &of_founder_alone).expect("written");
    cluster.start_with(0, &cluster.env_alone(0)).await;
    cluster.wait_logged(0, REPAIRED).await;
    expect_balance(&cluster, 0).await;

    // A member that stops while it catches up has such a database, and may never have met the initial member.
    cluster.stop(2).await;
    fs::write(table(2), &of_founder_alone).expect("written");
    fs::remove_file(cluster.data_dir(2).join("peers")).expect("removed");
    let dir = cluster.data_dir(2).display().to_string();
    let said =
        output_text(&bellwether(&["serve", "--check", "--node-id", cluster.name(2), "--data-dir", &dir]));
    assert!(said.contains("is an older copy"), "{said}");
}

/// The node starts again within its process, so whatever a boot leaves behind would add up.
#[tokio::test(flavor = "multi_thread")]
async fn repairs_leave_no_file_open() {
    let cluster = cluster_with_balance(3, &[QUICK_SCRUB, LONGER_ELECTION_TIMEOUT]).await;
    let [follower, _] = others(cluster.wait_leader().await);
    let files = open_files(cluster.pid(follower));
    for nth in 1..=5 {
        flip_balance(&cluster, follower).await;
        wait_repaired(&cluster, follower, nth).await;
    }
    eventually(WAIT_TIMEOUT, || async {
        let now = open_files(cluster.pid(follower));
        if now <= files + 2 { Ok(()) } else { Err(format!("{files} files before, {now} now")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_never_contains_corrupt_data() {
    let cluster = cluster_with_balance(3, &[NO_SCRUB]).await;
    // A stop after new writes leaves a checkpoint. Then the start reads no rows, and the backup reads them from the
    // disk.
    let corrupt = 1;
    put_fillers(&cluster).await;
    cluster.stop(corrupt).await;
    // `start` would ask for `/status`, which lists keys and so puts their rows into the cache.
    cluster.spawn(corrupt);
    cluster.send_until(corrupt, Request::get("/readyz"), 200).await;
    flip_balance(&cluster, corrupt).await;

    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup.db");
    let save = ["snapshot", "save", file.to_str().expect("utf-8"), "--endpoint", &cluster.url(corrupt)];
    let saved = bellwether(&save);
    let has =
        |text: &str| fs::read(&file).is_ok_and(|it| it.windows(text.len()).any(|it| it == text.as_bytes()));
    assert!(!has("balance=9") && saved.status.success() == has(BALANCE), "{}", output_text(&saved));

    wait_repaired(&cluster, corrupt, 1).await;
    cluster.wait_equal_hashes().await;
    expect_balance(&cluster, corrupt).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_stops_and_names_the_file_and_the_remedy() {
    let cluster = cluster_with_balance(1, &[QUICK_SCRUB]).await;
    flip_balance(&cluster, 0).await;
    assert_eq!(cluster.wait_exit(0).await, Some(1));
    let log = cluster.log(0);
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("state.redb") && last.contains("`bellwether recover`"), "{log}");

    // The suggested remedy works, because the log still begins with the first entry.
    let (old, new) = (cluster.data_dir(0).with_extension("old"), cluster.data_dir(0));
    fs::rename(&new, &old).expect("moved");
    let (old, new, port) =
        (old.display().to_string(), new.display().to_string(), cluster.port(0).to_string());
    let flags = ["--data-dir", &new, "--port", &port, "--node-id", cluster.name(0)];
    let recovered = bellwether(&[&["recover", &old, "--apply"][..], &flags].concat());
    assert!(recovered.status.success(), "{}", output_text(&recovered));
    cluster.start_alone(0).await;
    expect_balance(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for timeouts: .ci/run slow"]
async fn without_a_healthy_member_nothing_changes_until_one_returns() {
    let cluster = cluster_with_balance(3, &[]).await;
    for i in 0..3 {
        cluster.stop(i).await;
    }
    flip_balance(&cluster, 0).await;
    flip_balance(&cluster, 1).await;
    let before = Files::read(&cluster.data_dir(0));

    cluster.spawn(0);
    cluster.spawn(1);
    assert_eq!((cluster.wait_exit(0).await, cluster.wait_exit(1).await), (Some(1), Some(1)));
    assert!(cluster.has_logged(0, "no member has sent an intact database"), "{}", cluster.log(0));
    assert_eq!(Files::read(&cluster.data_dir(0)).changes(&before), Vec::<&String>::new());

    // One healthy member is enough, although it is no majority.
    cluster.start(2).await;
    for i in 0..2 {
        cluster.spawn(i);
        cluster.wait_logged(i, REPAIRED).await;
    }
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    expect_balance(&cluster, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_keeps_its_log_for_a_member_that_it_has_repaired() {
    let short_log =
        [LONGER_ELECTION_TIMEOUT, NO_SCRUB, ("LOG_KEEP_ENTRIES", "30"), ("SNAPSHOT_EVERY_ENTRIES", "30")];
    let cluster = cluster_with_balance(3, &short_log).await;
    let leader = cluster.wait_leader().await;
    let [corrupt, _] = others(leader);
    let write = async |count: usize| {
        for _ in 0..count {
            cluster.put(leader, "/key/a", "1").await.expect(200);
        }
    };
    cluster.stop(corrupt).await;
    flip_balance(&cluster, corrupt).await;
    write(5).await;

    // The pause stands for the time that the install of a large database takes.
    cluster.spawn(corrupt);
    cluster.wait_logged(corrupt, REPAIRED).await;
    cluster.pause(corrupt);
    write(200).await;
    cluster.resume(corrupt);
    cluster.wait_equal_hashes().await;
    assert!(!cluster.has_logged(leader, "sending a snapshot"), "{}", cluster.log(leader));
}
