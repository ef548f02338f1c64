//! Data directories whose files are missing, empty, truncated or older copies. A node serves all data, or names the
//! cause and changes nothing. `recover` and `snapshot save` salvage what is left.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::support::{
    Cluster, FileFault, Files, Loss, Request, Rng, WAIT_TIMEOUT, bellwether, eventually, output_text, run_ok,
    seed,
};

/// Values of this size fill a segment with a few writes.
const VALUE_BYTES: usize = 8000;
const LARGE_KEYS: usize = 20;
const KEYS: usize = LARGE_KEYS + 9;
/// The number of pairs that the quick tests choose. The long ones take all.
pub const SOME_PAIRS: usize = 40;
/// Words with which a message would advise to destroy data.
const DESTRUCTIVE: [&str; 5] = ["empty the", "empty it", "empty this", "empty data_dir", "delete"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Stopped,
    Killed,
}

fn text(path: &Path) -> &str {
    path.to_str().expect("utf-8")
}

async fn put_keys(cluster: &Cluster, keys: std::ops::Range<usize>) {
    for key in keys {
        let value = json!("v".repeat(if key < LARGE_KEYS { VALUE_BYTES } else { 1 }));
        cluster.put(0, &format!("/key/{key}"), &value.to_string()).await.expect(200);
    }
}

/// Brings the database on disk up to date, as every backup does.
async fn flush(cluster: &Cluster) {
    cluster.get(0, "/v1/snapshot").await.expect(200);
}

async fn end(cluster: &Cluster, end: End) {
    match end {
        End::Killed => cluster.kill9(0),
        End::Stopped => cluster.stop(0).await,
    }
}

/// A node that has ended with [`KEYS`] keys, its files, and its files from two boots earlier.
async fn ended_node(how: End, settings: &[(&str, &str)]) -> (Cluster, Files, Files) {
    let cluster = Cluster::started(1, &[&[("LOG_SEGMENT_BYTES", "65536")], settings].concat()).await;
    put_keys(&cluster, 0..LARGE_KEYS).await;
    end(&cluster, End::Stopped).await;
    let older = Files::read(&cluster.data_dir(0));

    for (keys, how) in [(LARGE_KEYS..KEYS - 5, End::Stopped), (KEYS - 5..KEYS, how)] {
        cluster.start(0).await;
        cluster.wait_leader().await;
        put_keys(&cluster, keys.start..keys.end - 2).await;
        flush(&cluster).await;
        // After a crash, only the log has these.
        put_keys(&cluster, keys.end - 2..keys.end).await;
        end(&cluster, how).await;
    }
    let files = Files::read(&cluster.data_dir(0));
    (cluster, files, older)
}

/// Starts the node. Returns its final error if it refuses to start, after checking them and its files.
pub async fn refusal(
    cluster: &Cluster,
    env: &[(String, String)],
    files: &Files,
    case: &str,
) -> Option<String> {
    files.write(&cluster.data_dir(0));
    let log = cluster.log_path(cluster.name(0));
    fs::write(&log, "").expect("an empty log");
    let code = cluster.try_start_with(0, env).await.err()?;

    let log = fs::read_to_string(log).expect("a log");
    assert_eq!(code, Some(1), "{case}:\n{log}");
    let now = Files::read(&cluster.data_dir(0));
    assert_eq!(files.changes(&now), [""; 0], "{case}: the node has refused, but changed files:\n{log}");
    assert!(!DESTRUCTIVE.iter().any(|words| log.to_lowercase().contains(words)), "{case}:\n{log}");
    log.lines().last().map(str::to_owned)
}

/// All single faults, and `pairs` of the pairs.
pub fn choose(
    (singles, mut all): (Vec<Vec<FileFault>>, Vec<Vec<FileFault>>),
    pairs: usize,
) -> Vec<Vec<FileFault>> {
    let seed = seed();
    println!("TEST_SEED={seed}: {} single mishaps, {} pairs", singles.len(), all.len());
    let mut rng = Rng::new(seed);
    let chosen: Vec<_> = (0..pairs.min(all.len())).map(|_| all.swap_remove(rng.below(all.len()))).collect();
    [singles, chosen].concat()
}

async fn expect_keys(cluster: &Cluster, keys: usize, case: &str) {
    cluster.wait_leader().await;
    let found = cluster.get(0, "/v1/keys?keys_only=true&consistency=linearizable").await.expect(200).json();
    assert_eq!(found["count"], keys, "{case}");
}

async fn matrix(how: End, pairs: usize) {
    let (cluster, files, older) =
        ended_node(how, &[("SNAPSHOT_EVERY_ENTRIES", "8"), ("LOG_KEEP_ENTRIES", "16")]).await;
    let (mut served, mut refused) = (0, 0);
    for faults in choose(files.faults(&older, "log/"), pairs) {
        let case = format!("{how:?}, {faults:?}");
        match refusal(&cluster, &cluster.env_of(0), &files.after(&faults, &older), &case).await {
            Some(why) => {
                let part = |(path, _): &FileFault| {
                    format!("DATA_DIR/{}", path.split('/').next().unwrap_or_default())
                };
                assert!(faults.iter().any(|fault| why.contains(&part(fault))), "{case}: {why}");
                assert!(why.contains("bellwether recover"), "{case}: {why}");
                refused += 1;
            }
            None => {
                expect_keys(&cluster, KEYS, &case).await;
                cluster.kill9(0);
                served += 1;
            }
        }
    }
    assert!(served > 3 && refused > 10, "{served} served, {refused} refused");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one boot for each kind of corruption: .ci/run slow"]
async fn after_a_stop_a_node_has_all_data_or_changes_nothing() {
    matrix(End::Stopped, SOME_PAIRS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "one boot for each kind of corruption: .ci/run slow"]
async fn after_a_crash_a_node_has_all_data_or_changes_nothing() {
    matrix(End::Killed, SOME_PAIRS).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn with_any_two_file_faults_a_node_has_all_data_or_changes_nothing() {
    matrix(End::Stopped, usize::MAX).await;
    matrix(End::Killed, usize::MAX).await;
}

/// The database cannot reveal the loss, because it predates the writes that only this segment has.
#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_the_newest_segment_is_noticed_by_the_log_alone() {
    let cluster = Cluster::started(1, &[("LOG_SEGMENT_BYTES", "65536")]).await;
    end(&cluster, End::Stopped).await;
    let older = Files::read(&cluster.data_dir(0));
    cluster.start(0).await;
    cluster.wait_leader().await;
    put_keys(&cluster, 0..LARGE_KEYS).await;
    cluster.kill9(0);

    let files = Files::read(&cluster.data_dir(0));
    let newest = files.0.keys().rfind(|path| path.ends_with(".seg")).expect("a segment");
    let faults = [(newest.clone(), Loss::Missing), ("state.redb".to_owned(), Loss::Older)];
    let why = refusal(&cluster, &cluster.env_of(0), &files.after(&faults, &older), newest).await;
    assert!(why.as_ref().is_some_and(|why| why.contains(newest)), "{why:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_identity_from_before_the_cluster_deletes_nothing() {
    let cluster = Cluster::new(2, &[]);
    cluster.start(0).await;
    cluster.kill9(0);
    let older = Files::read(&cluster.data_dir(0));
    cluster.start_alone(0).await;
    put_keys(&cluster, 0..1).await;
    cluster.kill9(0);

    let files = Files::read(&cluster.data_dir(0)).after(&[("identity".to_owned(), Loss::Older)], &older);
    let why = refusal(&cluster, &cluster.env_alone(0), &files, "an older identity").await;
    assert!(why.as_ref().is_some_and(|why| why.contains("identity is older")), "{why:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_keeps_its_data() {
    let cluster = Cluster::started(3, &[]).await;
    let removed = bellwether(&["member", "remove", "node-1", "--endpoint", &cluster.url(1)]);
    assert!(removed.status.success(), "{removed:?}");
    cluster.wait_exit(0).await;

    let files = Files::read(&cluster.data_dir(0));
    let why = refusal(&cluster, &cluster.env_of(0), &files, "removed").await;
    assert!(why.as_ref().is_some_and(|why| why.contains("was removed")), "{why:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_database_or_log_is_salvaged_and_never_overwritten() {
    let (cluster, files, _) = ended_node(End::Stopped, &[("SNAPSHOT_EVERY_ENTRIES", "8")]).await;
    let (dir, place) = (cluster.data_dir(0), tempfile::tempdir().expect("a directory"));
    let backup = place.path().join("backup.db");
    for (missing, has_all) in [
        (&["log/"][..], true),
        (&["state.redb"], true),
        (&["identity", "log/"], true),
        (&["identity", "state.redb"], true),
        (&["log/00000001.seg", "state.redb"], false),
    ] {
        let faults: Vec<FileFault> = missing.iter().map(|path| ((*path).to_owned(), Loss::Missing)).collect();
        let left = files.after(&faults, &Files::default());
        left.write(&dir);

        let saved = bellwether(&["snapshot", "save", text(&backup), "--data-dir", text(&dir)]);
        let code = Some(if has_all { 0 } else { 9 });
        assert!(
            saved.status.code() == code && output_text(&saved).contains("may be missing"),
            "{missing:?}: {saved:?}"
        );
        assert_eq!(
            output_text(&saved).contains("the log lacks entries 0 to"),
            !has_all,
            "{missing:?}: {saved:?}"
        );
        assert_eq!(output_text(&saved).contains("AUTHENTICATION IS OFF"), !has_all, "{missing:?}: {saved:?}");
        let status = run_ok(&["snapshot", "status", text(&backup)]);
        let keys: usize = status.split(' ').nth(1).and_then(|keys| keys.parse().ok()).expect(&status);
        assert!(
            if has_all { keys == KEYS } else { (KEYS / 2..KEYS).contains(&keys) },
            "{missing:?}: {status}"
        );

        let restored = bellwether(&["snapshot", "restore", text(&backup), "--data-dir", text(&dir)]);
        assert!(output_text(&restored).contains("choose another --data-dir"), "{missing:?}: {restored:?}");
        let up = bellwether(&["up", "--data-dir", text(&dir), "--port", &cluster.port(0).to_string()]);
        assert!(output_text(&up).contains("has the data of a single node"), "{missing:?}: {up:?}");

        let new = Cluster::new(1, &[]);
        let (to, port) = (new.data_dir(0), new.port(0).to_string());
        let flags = ["--apply", "--data-dir", text(&to), "--port", &port, "--node-id", new.name(0)];
        let recovered = bellwether(&[&["recover", text(&dir)], &flags[..]].concat());
        assert_eq!(recovered.status.code(), code, "{missing:?}: {recovered:?}");
        new.start(0).await;
        expect_keys(&new, keys, &format!("{missing:?}")).await;
        fs::remove_file(&backup).expect("removed");
        assert_eq!(left.changes(&Files::read(&dir)), [""; 0], "{missing:?}");
    }
}

/// The older files stand for a member that was behind.
#[tokio::test(flavor = "multi_thread")]
async fn an_intact_directory_is_completed_with_a_longer_log_that_has_lost_its_database() {
    let (_cluster, files, older) = ended_node(End::Stopped, &[("SNAPSHOT_EVERY_ENTRIES", "8")]).await;
    let place = tempfile::tempdir().expect("a directory");
    let [intact, longer, backup] = ["sound", "longer", "backup.db"].map(|name| place.path().join(name));
    let faults = ["log/00000001.seg", "state.redb"].map(|path| (path.to_owned(), Loss::Missing));
    older.write(&intact);
    files.after(&faults, &Files::default()).write(&longer);

    let dirs = ["--data-dir", text(&longer), "--data-dir", text(&intact)];
    let saved = bellwether(&[&["snapshot", "save", text(&backup)], &dirs[..]].concat());
    assert!(saved.status.success() && output_text(&saved).contains("is completed with"), "{saved:?}");
    let status = output_text(&bellwether(&["snapshot", "status", text(&backup)]));
    assert!(status.contains(&format!(": {KEYS} keys")), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_is_bootstrapped_above_or_beside_other_data() {
    let (cluster, node, _) = ended_node(End::Stopped, &[]).await;
    let below = |dir: &str| {
        Files(node.0.iter().map(|(path, bytes)| (format!("{dir}/{path}"), bytes.clone())).collect())
    };
    let mut of_up = below("node-1");
    of_up.0.insert("cluster.json".to_owned(), br#"{"nodes":1,"port":1}"#.to_vec());
    let of_etcd = Files([("member/snap/db".to_owned(), vec![1])].into());
    for (files, says) in [(of_up, "bellwether up"), (of_etcd, "of etcd"), (below("bellwether"), "of etcd")] {
        let why = refusal(&cluster, &cluster.env_of(0), &files, says).await;
        assert!(why.as_ref().is_some_and(|why| why.contains(says)), "{why:?}");
    }

    let (dir, port) = (cluster.data_dir(0), cluster.port(0).to_string());
    for (files, says) in [(below("node-1"), "add --nodes 1"), (below("bellwether"), "of etcd")] {
        files.write(&dir);
        let up = bellwether(&["up", "--data-dir", text(&dir), "--port", &port]);
        assert!(output_text(&up).contains(says) && !dir.join("cluster.json").exists(), "{up:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_that_a_restore_prints_has_the_settings_of_the_user() {
    let (cluster, _, _) = ended_node(End::Stopped, &[]).await;
    let place = tempfile::tempdir().expect("a directory");
    let (backup, config) = (place.path().join("backup.db"), place.path().join("it's mine.toml"));
    let (old, secret) = (cluster.data_dir(0), place.path().join("secret"));
    assert!(bellwether(&["snapshot", "save", text(&backup), "--data-dir", text(&old)]).status.success());
    fs::write(&secret, "too short").expect("written");
    fs::write(&config, format!("cluster_secret_file = {secret:?}")).expect("written");
    fs::remove_dir_all(old.join("log")).expect("removed");

    for (name, command) in
        [("a b", ["snapshot", "restore", text(&backup)]), ("$c", ["recover", text(&old), "--apply"])]
    {
        let dir = place.path().join(name);
        let flags = ["--config", text(&config), "--node-id", "other", "--data-dir", text(&dir)];
        let said = output_text(&bellwether(&[&command[..], &flags].concat()));
        let serve = said.split('`').find_map(|part| part.strip_prefix("bellwether serve")).expect(&said);
        let check = || {
            let script = format!("exec \"$0\" serve {serve} --check");
            output_text(
                &Command::new("/bin/sh")
                    .args(["-c", &script, env!("CARGO_BIN_EXE_bellwether")])
                    .output()
                    .expect("a shell"),
            )
        };
        fs::write(&secret, "too short").expect("written");
        assert!(check().contains("is too short"), "{serve}: {}", check());
        fs::write(&secret, "a secret that is long enough").expect("written");
        assert!(check().starts_with("other would continue with its data"), "{serve}: {}", check());
    }
}

/// For example, a node has started on an empty volume, and has bootstrapped a new cluster at the same address.
#[tokio::test(flavor = "multi_thread")]
async fn automatic_backups_of_another_cluster_are_kept() {
    let (cluster, dir) = (Cluster::started(1, &[]).await, tempfile::tempdir().expect("a directory"));
    let log = cluster.log_path("save");
    let save_some = async || {
        fs::write(&log, "").expect("an empty log");
        let mut command = Command::new(env!("CARGO_BIN_EXE_bellwether"));
        command
            .args(["snapshot", "save", "--every=1s", "--keep=1", "--endpoint", &cluster.url(0)])
            .arg(dir.path());
        let saving = crate::support::Process::spawn(command, &log).expect("it starts");
        eventually(WAIT_TIMEOUT, || async {
            let said = saving.tail();
            if said.matches("revision").count() >= 3 { Ok(said) } else { Err(said) }
        })
        .await
    };
    put_keys(&cluster, 0..1).await;
    let first = save_some().await;
    cluster.kill9(0);
    cluster.wipe(0);
    cluster.start(0).await;
    cluster.wait_leader().await;
    let second = save_some().await;

    assert!(second.contains("not known to be of this cluster"), "{second}");
    let oldest = |said: &str| said.split(": revision").next().map(|file| Path::new(file).exists());
    assert_eq!((oldest(&first), oldest(&second)), (Some(false), Some(false)), "{first}\n{second}");
    let status =
        |file: &String| output_text(&bellwether(&["snapshot", "status", text(&dir.path().join(file))]));
    let left: Vec<String> = Files::read(dir.path()).0.keys().map(status).collect();
    assert!(left.iter().any(|status| status.contains(": 1 keys")), "{left:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_named_with_what_to_do() {
    let cluster = Cluster::started(1, &[("LAB", "true")]).await;
    put_keys(&cluster, 0..1).await;
    cluster.put(0, "/v1/lab/disk", r#"{"fail":"full","path":".seg"}"#).await.expect(200);
    // The node may end before it answers.
    drop(cluster.send(0, Request::put("/key/refused", "1")).await);
    assert_eq!(cluster.wait_exit(0).await, Some(1));

    let log = cluster.log(0);
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("the disk of DATA_DIR is full") && !last.contains("when "), "{log}");
    cluster.start(0).await;
    cluster.wait_leader().await;
    cluster.get(0, "/key/0").await.expect(200);
}
