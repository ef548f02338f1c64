//! Backups of a running cluster, and the clusters that are made from them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::SystemTime;

use bellwether_client::Client;
use rustix::process::{Pid, Signal};
use serde_json::json;

use crate::support::{
    Cluster, Proxy, Request, Rng, Settings, WAIT_TIMEOUT, Workload, bellwether, eventually, run_ok, seed,
};

fn path(dir: &Path, file: &str) -> String {
    dir.join(file).to_str().expect("utf-8").to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_restores_into_a_cluster_of_another_size() {
    let old = Arc::new(Cluster::started(3, &[]).await);
    let workload = Workload::start(&old, Settings { seed: 8, clients: 4 });
    workload.wait_progress(100).await;
    let before = old.put(0, "/key/a?forward=true", "\"before\"").await.expect(200).json();
    let dir = tempfile::tempdir().expect("a directory");
    let file = path(dir.path(), "backup.db.zst");
    // Any member can make the backup, while clients write.
    let saved = run_ok(&["snapshot", "save", &file, "--endpoint", &old.url(2)]);
    assert!(saved.contains("revision"), "{saved}");
    old.put(0, "/key/a?forward=true", "\"after\"").await.expect(200);
    workload.finish().await;
    assert!(run_ok(&["snapshot", "status", &file]).contains("complete"));

    let new = Cluster::new(2, &[]);
    let data = new.data_dir(0).display().to_string();
    let (port, name) = (new.port(0).to_string(), new.name(0).to_owned());
    let restore = ["snapshot", "restore", &file, "--data-dir", &data, "--port", &port, "--node-id", &name];
    assert!(run_ok(&restore).contains("history begins at"));
    assert!(!bellwether(&restore).status.success(), "what is there is not overwritten");
    new.start_alone(0).await;
    new.get(0, "/key/a").await.expect_json(200, json!({"key": "a", "value": "before"}));
    let seen = before["revision"].as_u64().expect("a revision");
    let changes = new.get(0, &format!("/v1/changes?since={seen}")).await;
    assert_eq!(changes.status, 410, "what clients saw means nothing here: {}", changes.text());
    new.start_with(1, &new.env_to_join(1, 0)).await;
    new.wait_leader().await;
    new.wait_equal_hashes().await;
    new.ask(1, Request::put("/key/b?forward=true", "1")).await.expect(200);
}

/// More than the buffers between two processes hold.
async fn fill(cluster: &Cluster) {
    let value = format!("\"{}\"", "x".repeat(1_000_000));
    for key in 0..30 {
        cluster.put(0, &format!("/key/{key}?forward=true"), &value).await.expect(200);
    }
}

/// Starts a save of `cluster` to `file`, with at most this many MiB per second.
fn start_save(cluster: &Cluster, file: &Path, max_rate: u32) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
    let endpoints = cluster.urls();
    let max_rate = max_rate.to_string();
    command.args(["snapshot", "save", "--max-rate", &max_rate, "--endpoint", &endpoints.join(",")]).arg(file);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs")
}

/// A save of `cluster` to `file` that has received something and is far from its end.
async fn slow_save(cluster: &Cluster, file: &Path) -> Child {
    let saving = start_save(cluster, file, 5);
    let dir = file.parent().expect("a directory").to_owned();
    eventually(WAIT_TIMEOUT, || async {
        let files = std::fs::read_dir(&dir).expect("readable").flatten();
        let bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
        if bytes > 1_000_000 { Ok(()) } else { Err(format!("{bytes} bytes")) }
    })
    .await;
    saving
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a large download: .ci/run slow"]
async fn a_backup_fails_over_to_another_node() {
    let cluster = Cluster::started(3, &[]).await;
    fill(&cluster).await;
    cluster.wait_equal_hashes().await;
    let leader = cluster.wait_leader().await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("backup.db");
    let saving = slow_save(&cluster, &file).await;
    // Followers are asked before the leader, in their order.
    cluster.kill9(if leader == 0 { 1 } else { 0 });
    let output = saving.wait_with_output().expect("it ends");
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() && printed.contains("another node"), "{printed}");
    assert!(run_ok(&["snapshot", "status", file.to_str().expect("utf-8")]).contains("complete"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_save_leaves_nothing_behind() {
    let cluster = Cluster::started(1, &[]).await;
    fill(&cluster).await;
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        let dir = tempfile::tempdir().expect("a directory");
        let mut saving = slow_save(&cluster, &dir.path().join("backup.db.part")).await;
        let pid = Pid::from_child(&saving);
        rustix::process::kill_process(pid, signal).expect("it runs");
        assert_eq!(saving.wait().expect("it ends").code(), Some(code));
        assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 0, "after {signal:?}");
    }
}

const ROUNDS: usize = 8;
const SAVES_PER_ROUND: usize = 25;
/// The files of the saves. Several saves at a time write to each of them.
const NAMES: [&str; 4] = ["backup.db", "backup.east", "backup.west", "backup.db.zst"];
/// With this rate, a save takes a third of a second.
const SLOW: u32 = 1;

/// The number of temporary files in a directory.
fn temporary_files(dir: &Path) -> usize {
    let names = std::fs::read_dir(dir).expect("readable").flatten().map(|entry| entry.file_name());
    names.filter(|name| name.to_string_lossy().starts_with('.')).count()
}

/// Waits until this many saves write to their temporary files, or all saves have ended.
async fn wait_for_saves(saves: &mut [(&str, Child)], dir: &Path, count: usize) {
    eventually(WAIT_TIMEOUT, || {
        let are_over = saves.iter_mut().all(|(_, save)| save.try_wait().expect("an own child").is_some());
        let is_time = are_over || temporary_files(dir) >= count;
        async move { if is_time { Ok(()) } else { Err(format!("fewer than {count} saves have begun")) } }
    })
    .await;
}

/// Adds a key. `states` gets the words with which a restore describes the new state.
async fn add_key(cluster: &Cluster, states: &mut Vec<String>, value: &str) {
    let keys = states.len() + 1;
    let written = cluster.put(0, &format!("/key/{keys}"), value).await.expect(200).json();
    states.push(format!(": {keys} keys as of revision {};", written["revision"]));
}

/// Two hundred saves to a few files. In every second round, all clients are killed, or the node.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_and_overlapping_saves_leave_whole_backups_only() {
    let seed = seed();
    println!("TEST_SEED={seed}");
    let mut rng = Rng::new(seed);
    let cluster = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let mut states = Vec::new();
    for _ in 0..30 {
        add_key(&cluster, &mut states, &format!("\"{}\"", "x".repeat(10_000))).await;
    }
    let (mut saved, mut left_behind, mut checked) = (0, 0, BTreeSet::new());
    for round in 0..ROUNDS {
        add_key(&cluster, &mut states, "1").await;
        let max_rate = if round % 2 == 1 { SLOW } else { 1000 };
        let start = |name| (name, start_save(&cluster, &dir.path().join(name), max_rate));
        let mut saves: Vec<_> = (0..SAVES_PER_ROUND).map(|_| start(NAMES[rng.below(NAMES.len())])).collect();
        if round % 2 == 1 {
            wait_for_saves(&mut saves, dir.path(), 1 + rng.below(4)).await;
        }
        match round % 4 {
            1 => saves.iter_mut().for_each(|(_, save)| save.kill().expect("an own child")),
            3 => {
                cluster.kill9(0);
                cluster.start(0).await;
                cluster.wait_leader().await;
            }
            _ => {}
        }
        for (name, save) in saves {
            let output = save.wait_with_output().expect("it ends");
            if output.status.success() {
                assert!(String::from_utf8_lossy(&output.stdout).contains("revision"), "{output:?}");
                assert!(dir.path().join(name).exists(), "{name} was reported in round {round}");
                saved += 1;
            }
        }
        left_behind += temporary_files(dir.path());
        for file in NAMES.map(|name| dir.path().join(name)).into_iter().filter(|file| file.exists()) {
            // Most files of a round have the same content, and one restore shows that it is whole.
            if checked.insert(content(&file)) {
                let data = path(dir.path(), &format!("restored-{}", checked.len()));
                let file = file.to_str().expect("utf-8");
                let printed =
                    run_ok(&["snapshot", "restore", file, "--data-dir", &data, "--node-id", "node-1"]);
                assert!(
                    states.iter().any(|state| printed.contains(state)),
                    "{file} in round {round}: {printed}"
                );
            }
        }
    }
    println!("{saved} of {} saves were reported", ROUNDS * SAVES_PER_ROUND);
    assert!(saved >= ROUNDS / 2 * SAVES_PER_ROUND, "only {saved} saves were reported");
    assert!(left_behind > 0, "no client was killed in the middle of a save");
    run_ok(&["snapshot", "save", &path(dir.path(), "last.db"), "--endpoint", &cluster.url(0)]);
    assert_eq!(temporary_files(dir.path()), 0, "the next save removes what killed clients have left");
}

/// The content of a backup, unpacked.
fn content(file: &Path) -> Vec<u8> {
    let bytes = std::fs::read(file).expect("readable");
    match file.extension().is_some_and(|ending| ending == "zst") {
        true => zstd::stream::decode_all(bytes.as_slice()).expect("whole"),
        false => bytes,
    }
}

/// A file would otherwise take the place of /dev/null.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_written_through_links_and_into_special_files() {
    let cluster = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (real, link) = (path(dir.path(), "real.db"), path(dir.path(), "link.db"));
    std::fs::write(&real, "old").expect("written");
    std::os::unix::fs::symlink("real.db", &link).expect("a link");
    let url = cluster.url(0);
    run_ok(&["snapshot", "save", &link, "--endpoint", &url]);
    assert!(std::fs::symlink_metadata(&link).expect("there").is_symlink());
    assert!(run_ok(&["snapshot", "status", &real]).contains("complete"));

    let sent = bellwether(&["snapshot", "save", "-", "--endpoint", &url]);
    assert_eq!(sent.stdout.len() as u64, std::fs::metadata(&real).expect("there").len());
    let pipe = path(dir.path(), "pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    let reader = Command::new("cat").arg(&pipe).stdout(Stdio::piped()).spawn().expect("it runs");
    run_ok(&["snapshot", "save", &pipe, "--endpoint", &url]);
    assert_eq!(reader.wait_with_output().expect("it ends").stdout.len(), sent.stdout.len());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a large restore: .ci/run slow"]
async fn an_interrupted_restore_becomes_no_empty_cluster() {
    let old = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = path(dir.path(), "backup.db");
    let value = format!("\"{}\"", "x".repeat(1_000_000));
    for key in 0..40 {
        old.put(0, &format!("/key/{key}"), &value).await.expect(200);
    }
    run_ok(&["snapshot", "save", &file, "--endpoint", &old.url(0)]);

    let new = Cluster::new(1, &[]);
    let data = new.data_dir(0).display().to_string();
    let (port, name) = (new.port(0).to_string(), new.name(0).to_owned());
    let restore = ["snapshot", "restore", &file, "--data-dir", &data, "--port", &port, "--node-id", &name];
    let mut killed = Command::new(env!("CARGO_BIN_EXE_bellwether")).args(restore).spawn().expect("it runs");
    let mark = new.data_dir(0).join("restoring");
    while !mark.exists() {
        assert!(
            killed.try_wait().expect("it runs").is_none(),
            "the restore was over before it could be killed"
        );
        std::thread::yield_now();
    }
    killed.kill().expect("killed");
    killed.wait().expect("ended");
    assert!(mark.exists(), "the restore was complete before it was killed");
    let served = bellwether(&["serve", "--data-dir", &data, "--port", &port, "--node-id", &name]);
    let printed = String::from_utf8_lossy(&served.stderr).into_owned();
    assert!(!served.status.success() && printed.contains("was interrupted"), "{printed}");

    assert!(run_ok(&restore).contains("history begins at"), "a second try begins again");
    new.start_alone(0).await;
    assert_eq!(new.get(0, "/key/39").await.expect(200).json()["key"], "39");
}

/// Writes made during the download are not in the backup.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a large download: .ci/run slow"]
async fn a_download_resumes_where_its_connection_broke() {
    let cluster = Cluster::started(1, &[]).await;
    // More data than the connection buffers by itself.
    for n in 0..40 {
        let value = format!("\"{}\"", "x".repeat(1_000_000));
        cluster.put(0, &format!("/key/k{n}"), &value).await.expect(200);
    }
    let proxy = Proxy::to(cluster.port(0)).await;
    let client = Client::new([proxy.url()]).expect("an endpoint");
    let mut download = client.download("/v1/snapshot").await.expect("it begins");
    let bytes = download.remaining().expect("a length");
    let mut file = Vec::new();
    while let Some(part) = download.next().await.expect("it goes on") {
        if file.is_empty() {
            cluster.put(0, "/key/k1", "1").await.expect(200);
            proxy.cut_connections();
        }
        file.extend(part);
    }
    assert_eq!((proxy.connections(), file.len() as u64), (2, bytes));
    let dir = tempfile::tempdir().expect("a directory");
    let path = path(dir.path(), "backup.db");
    std::fs::write(&path, file).expect("room");
    assert!(run_ok(&["snapshot", "status", &path]).contains("40 keys"), "its hash is right");

    let unknown = Request::get("/v1/snapshot").header("range", "bytes=100-").header("if-range", "\"1\"");
    assert_eq!(cluster.ask(0, unknown).await.status, 200, "another backup is sent whole");
}

/// Everything below a directory, with its length and the time of its last change.
pub fn state_of(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut found = BTreeMap::new();
    let metadata = std::fs::metadata(dir).expect("there");
    found.insert(dir.to_owned(), (metadata.len(), metadata.modified().expect("a time")));
    if metadata.is_dir() {
        let entries = std::fs::read_dir(dir).expect("readable");
        found.extend(entries.flat_map(|entry| state_of(&entry.expect("readable").path())));
    }
    found
}

/// Two of three disks are lost for good.
#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_becomes_a_new_cluster_that_the_old_ones_cannot_enter() {
    let old = Cluster::started(3, &[]).await;
    for n in 0..50 {
        old.put(0, &format!("/key/k{n}?forward=true&ack=all"), "1").await.expect(200);
    }
    (0..3).for_each(|i| old.kill9(i));
    let dirs = [0, 1, 2].map(|i| old.data_dir(i).display().to_string());
    let new = Cluster::new(1, &[]);
    let (data, port) = (new.data_dir(0).display().to_string(), new.port(0).to_string());
    let recover = |left: &[&str], more: &[&str]| {
        let rest = ["--data-dir", &data, "--port", &port, "--node-id", "node-1"];
        bellwether(&[&["recover"], left, &rest, more].concat())
    };
    let before = dirs.each_ref().map(|dir| state_of(Path::new(dir)));
    let file = path(new.data_dir(0).parent().expect("a directory"), "stopped.db.zst");
    let flags = dirs.each_ref().map(|dir| format!("--data-dir={dir}"));
    let saved = run_ok(&["snapshot", "save", &file, &flags[0], &flags[1], &flags[2]]);
    assert!(
        saved.contains("revision 51") && run_ok(&["snapshot", "status", &file]).contains("50 keys"),
        "{saved}"
    );
    let missing = path(&old.data_dir(0), "missing");
    let refused = recover(&[&missing], &[]);
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(printed.contains(&format!("{missing} is missing")), "{printed}");
    let inside = bellwether(&["recover", &dirs[0], "--data-dir", &missing, "--apply"]);
    assert!(String::from_utf8_lossy(&inside.stderr).contains("is in the old directory"), "{inside:?}");
    let refused = recover(&[&dirs[0], &dirs[1]], &["--apply"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("a majority"), "{refused:?}");
    let planned = recover(&[&dirs[2]], &[]);
    assert!(planned.status.success() && !new.data_dir(0).exists(), "{planned:?}");
    let applied = recover(&[&dirs[2]], &["--apply"]);
    assert!(applied.status.success(), "{applied:?}");
    let after = dirs.each_ref().map(|dir| state_of(Path::new(dir)));
    assert_eq!(after, before, "the old directories are as they were");
    new.start_alone(0).await;
    let keys = new.get(0, "/v1/keys?limit=100").await.expect(200).json();
    assert_eq!(keys["count"], 50);
    // An old node that starts again finds a cluster that is not its own.
    let mut env = old.env_alone(1);
    env.push(("PEERS".to_owned(), new.url(0)));
    old.start_with(1, &env).await;
    old.wait_text(1, "/readyz", "the nodes belong to different clusters").await;
    new.put(0, "/key/undisturbed", "1").await.expect(200);

    run_ok(&["resolve", "--keep", "node-1", "--endpoint", &old.url(1)]);
    old.send_until(1, Request::get("/key/undisturbed"), 200).await;
}
