//! Backups that are read, and put back in part, without a restore. And backups that must be what they say.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Output;

use serde_json::json;

use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Lab, Request, WAIT_TIMEOUT, bare_command, bellwether, child, cut,
    eventually, others, output_text, run_ok,
};

/// Runs a command with all nodes as its endpoints. Its words have no spaces.
pub fn run(cluster: &Cluster, command: &str) -> Output {
    let endpoints = cluster.urls().join(",");
    bare_command().env("BELLWETHER_ENDPOINT", endpoints).args(command.split(' ')).output().expect("it runs")
}

/// The standard output of a command that must succeed.
pub fn out(cluster: &Cluster, command: &str) -> String {
    let output = run(cluster, command);
    assert!(output.status.success(), "{command}: {}", output_text(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn expect_failure(output: &Output, code: i32, text: &str) {
    assert!(output.status.code() == Some(code) && output_text(output).contains(text), "{output:?}");
}

/// A node with keys of every kind, of which `app/color` has three versions. Its revision is 9.
async fn filled() -> Cluster {
    let node = Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await;
    for (key, value) in [("color", "\"red\""), ("color", "\"blue\""), ("db/port", "1.00"), ("gone", "1")] {
        node.put(0, &format!("/key/app/{key}"), value).await.expect(200);
    }
    node.delete(0, "/key/app/gone").await.expect(200);
    // `app/\xff` with a value that is not UTF-8, and `app/line` with white space after its JSON.
    for (key, value) in [("YXBwL/8=", "AP8="), ("YXBwL2xpbmU=", "MQo=")] {
        node.post(0, "/v3/kv/put", &json!({"key": key, "value": value}).to_string()).await.expect(200);
    }
    node.put(0, "/key/other?ttl=1h", "true").await.expect(200);
    node
}

fn save(cluster: &Cluster, dir: &Path, name: &str) -> String {
    let file = dir.join(name).display().to_string();
    out(cluster, &format!("snapshot save {file}"));
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reads_like_its_cluster() {
    let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
    let file = save(&node, dir.path(), "backup.db.zst");
    let commands = [
        "get app/color",
        "get app/line -o raw",
        "get app/db/port --json",
        "get app/ --prefix --output jsonl",
        "get app/color --at 2",
        "get app/gone --revision 5",
        "ls",
        "ls app/",
        "ls -a --json",
        "ls app/ --count --at 5",
        "ls nothing/ --json",
        "history app/color",
        "history app/gone --json",
        "history app/color --at 2",
        "du",
        "du app/",
        "export --output jsonl",
        "export app/ --at 4",
    ];
    let live = commands.map(|command| out(&node, command));
    node.stop(0).await;

    for (command, live) in commands.iter().zip(live) {
        assert_eq!(out(&node, &format!("{command} --from {file}")), live, "{command}");
    }
    for (command, code, text) in [
        ("get app/gone", 3, "key not found"),
        ("get app/color --at 10", 1, "ends at revision 9"),
        ("ls --at 2020-01-01T00:00Z", 1, "before the backup's history begins"),
        ("ls --linearizable", 2, "cannot be used with"),
    ] {
        expect_failure(&run(&node, &format!("{command} --from {file}")), code, text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_backups_are_read_and_corrupt_ones_are_rejected() {
    let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
    let plain = fs::read(save(&node, dir.path(), "backup.db")).expect("a backup");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&fs::read(save(&node, dir.path(), "backup.db.zst")).expect("a backup")).expect("packed");
    let mut zip = zip::ZipWriter::new(std::io::Cursor::new(Vec::new()));
    zip.start_file("on-demand-1", zip::write::SimpleFileOptions::default()).expect("a file");
    zip.write_all(&plain).expect("packed");

    let file = dir.path().join("copy");
    let read = |bytes: &[u8]| {
        fs::write(&file, bytes).expect("written");
        run(&node, &format!("get app/color --from {}", file.display()))
    };
    for packed in [gzip.finish().expect("packed"), zip.finish().expect("packed").into_inner()] {
        assert_eq!(read(&packed).stdout, b"\"blue\"\n");
        expect_failure(&read(&packed[..packed.len() / 2]), 1, "cannot read");
    }
    let mut corrupt = plain.clone();
    corrupt[plain.windows(4).position(|text| text == b"blue").expect("the value")] = b'g';
    let output = read(&corrupt);
    expect_failure(&output, 1, "its hash does not match");
    assert!(output.stdout.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_comes_back_from_a_backup_and_nothing_else_changes() {
    let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
    for key in 0..250 {
        node.put(0, &format!("/key/app/many/{key}"), "1").await.expect(200);
    }
    let before = out(&node, "export app/ --output jsonl");
    let lease = node.put(0, "/key/app/session?ttl=1h", "1").await.expect(200).json()["lease"].clone();
    let file = save(&node, dir.path(), "backup.db");
    let revert = |flags: &str| run(&node, &format!("revert --prefix app/ --from {file} {flags}"));
    assert!(output_text(&revert("--yes")).contains("nothing to revert"));

    out(&node, &format!("lease revoke {}", lease.as_str().expect("an id")));
    out(&node, "del --prefix app/ --yes");
    for key in ["app/color", "app/new", "other"] {
        node.put(0, &format!("/key/{key}"), "2").await.expect(200);
    }
    out(&node, "compact --yes");
    let preview = output_text(&revert("--dry-run"));
    assert!(preview.contains("253 to restore, 1 to change, 1 to delete; 1 left out"), "{preview}");

    // A key that is written after the preview stays, also if the revert is repeated.
    let since = node.put(0, "/key/app/new", "3").await.expect(200).store_revision().expect("a revision") - 1;
    for _ in 0..2 {
        expect_failure(&revert(&format!("--since={since}")), 4, "1 key changed meanwhile");
        assert_eq!(out(&node, "get app/new"), "3\n");
    }
    assert!(output_text(&revert("--yes")).contains("0 restored, 0 changed, 1 deleted"));
    assert_eq!(out(&node, "export app/ --output jsonl"), before);
    assert_eq!((out(&node, "get app/line -o raw"), out(&node, "get other")), ("1\n".into(), "2\n".into()));

    assert!(output_text(&revert("--yes")).contains("nothing to revert"));
    // `app/db/port` gets a line end after its number.
    node.post(0, "/v3/kv/put", r#"{"key":"YXBwL2RiL3BvcnQ=","value":"MS4wMAo="}"#).await.expect(200);
    assert!(output_text(&revert("--yes")).contains("0 restored, 1 changed"));

    out(&node, &format!("revert app/color --from {file} --at 2"));
    assert_eq!(out(&node, "get app/color"), "\"red\"\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_revert_brings_back_no_key_that_was_deleted_meanwhile() {
    /// `app/` and the byte 255.
    const NO_TEXT: &str = r#"{"key":"YXBwL/8="}"#;
    for is_from_backup in [false, true] {
        let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
        let revision =
            async || node.put(0, "/key/other", "1").await.expect(200).store_revision().expect("a revision");
        node.post(0, "/v3/kv/put", NO_TEXT).await.expect(200);
        let (at, file) = (revision().await, save(&node, dir.path(), "backup.db"));
        out(&node, "del --prefix app/ --yes");
        let source = if is_from_backup { format!("--from {file}") } else { format!("--at {at}") };
        let revert = format!("revert --prefix app/ {source} --since {}", revision().await);
        out(&node, &revert);

        out(&node, "del app/color");
        node.post(0, "/v3/kv/deleterange", NO_TEXT).await.expect(200);
        let before = out(&node, "export app/ --output jsonl");
        expect_failure(&run(&node, &revert), 4, "2 keys changed meanwhile");
        assert_eq!(out(&node, "export app/ --output jsonl"), before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_cut_off_member_is_avoided_or_says_so() {
    let lab = Lab::started_with(&[("REQUEST_TIMEOUT_MS", "1000")]).await;
    let (cluster, dir) = (&lab.cluster, tempfile::tempdir().expect("a directory"));
    let [lone, _] = others(cluster.wait_leader().await);
    lab.set_all_faults(lone, cut()).await;
    let leader = cluster.wait_leader_among(&others(lone)).await;
    cluster.ask_until(leader, Request::put("/key/late", "1"), 200).await;

    let [good, stale, kept] =
        ["good.db", "stale.db", "kept"].map(|name| dir.path().join(name).display().to_string());
    let all = [lone, leader].map(|i| cluster.url(i)).join(",");
    run_ok(&["snapshot", "save", &good, "--endpoint", &all]);
    let from_lone = |file: &str| bellwether(&["snapshot", "save", file, "--endpoint", &cluster.url(lone)]);
    expect_failure(&from_lone(&good), 5, "is not replaced");
    assert!(run_ok(&["snapshot", "status", &good]).contains("1 keys at revision 2, complete"));
    expect_failure(&from_lone(&stale), 0, "may lack writes");
    assert!(run_ok(&["snapshot", "status", &stale]).contains("possibly stale"));

    for endpoint in [leader, lone] {
        let mut schedule = child::command(cluster);
        schedule.args([
            "snapshot",
            "save",
            "--every=1s",
            "--keep=1",
            &kept,
            "--endpoint",
            &cluster.url(endpoint),
        ]);
        let mut schedule = schedule.spawn().expect("it runs");
        child::next(&mut child::lines(&mut schedule)).await;
    }
    let names = fs::read_dir(&kept).expect("a directory").map(|entry| entry.expect("an entry").file_name());
    let names: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    assert!(
        ["Z.db.zst", "Z.stale.db.zst"].iter().all(|end| names.iter().any(|it| it.ends_with(end))),
        "{names:?}"
    );
    assert!(!cluster.get(lone, "/metrics").await.text().contains("\nbellwether_backup_age_seconds "));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_begins_above_all_earlier_ones() {
    let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
    let first = save(&node, dir.path(), "first.db");
    let restore = |file: &str, name: &str| {
        let said = run_ok(&[
            "snapshot",
            "restore",
            file,
            "--data-dir",
            &dir.path().join(name).display().to_string(),
        ]);
        let revision =
            said.split("begins at ").nth(1).and_then(|rest| rest.lines().next()?.parse::<u64>().ok());
        revision.expect(&said)
    };
    let once = restore(&first, "a");
    let second = dir.path().join("second.db").display().to_string();
    run_ok(&["snapshot", "save", &second, "--data-dir", &dir.path().join("a").display().to_string()]);

    let all = [1_000_000_009, once, restore(&second, "b"), restore(&second, "c"), restore(&first, "d")];
    assert!(all.is_sorted_by(|earlier, later| earlier + 100 < *later), "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_makes_no_ephemeral_key_permanent_by_accident() {
    let (node, dir) = (filled().await, tempfile::tempdir().expect("a directory"));
    let mut holder = child::command(&node)
        .args(["lock", "job", "--", "sh", "-c", "echo held; sleep 99"])
        .spawn()
        .expect("it runs");
    child::next(&mut child::lines(&mut holder)).await;
    let place = out(&node, "ls locks/ -a --output raw").trim().to_owned();
    let exported = out(&node, "export --output jsonl");
    assert!(!exported.contains("locks/") && exported.contains("\"lease\""), "{exported}");
    let file = dir.path().join("keys.jsonl");
    fs::write(&file, "{\"key\":\"other\",\"value\":true}").expect("written");
    out(&node, &format!("import {} --prefix= --delete --all", file.display()));
    assert_eq!(out(&node, "ls -a --output raw locks/").trim(), place, "its holder keeps the lock");
    child::signal(&holder, rustix::process::Signal::TERM);
    eventually(WAIT_TIMEOUT, || async {
        Some(out(&node, "ls locks/")).filter(String::is_empty).ok_or("held".to_owned())
    })
    .await;

    // Older exports have the places, without their leases.
    let leased = exported.lines().find(|line| line.contains("\"lease\"")).expect("a line");
    fs::write(&file, format!("{leased}\n{}\n", json!({"key": place, "value": 1}))).expect("written");
    out(&node, "del other");
    expect_failure(&run(&node, &format!("import {}", file.display())), 0, "would now stay forever: 2 keys");
    assert!(out(&node, &format!("import {} --permanent", file.display())).starts_with("2 added"));
    assert!(out(&node, "lock --list").contains("job"), "a key without a lease holds the lock, too");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_of_one_key_writes_nothing() {
    let node = filled().await;
    let changed = out(&node, "revert app/color --dry-run");
    assert!(changed.ends_with("\napp/color would get its value of revision 2 again\n"), "{changed}");
    assert!(out(&node, "revert other --dry-run").contains("\nother would be deleted"));
    assert_eq!(node.status(0).await.expect("a status")["revision"], 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_key_has_the_time_that_is_left() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let put = async |key: &str, value: &str| {
        node.put(0, &format!("/key/t/{key}?ttl=1h"), value).await.expect(200).json()
    };
    let keys = ["deleted", "permanent", "refreshed", "refreshed-and-deleted"];
    for way in ["prefix", "backup", "one"] {
        let mut leases = Vec::new();
        for key in keys {
            leases.push(put(key, "1").await["lease"].clone());
        }
        let file = save(&node, dir.path(), &format!("{way}.db"));
        let at = node.get(0, "/key/t/deleted").await.store_revision().expect("a revision");

        node.put(0, "/key/t/permanent", "2").await.expect(200);
        for index in [2, 3] {
            let old = std::mem::replace(&mut leases[index], put(keys[index], "2").await["lease"].clone());
            node.ask_until(0, Request::get(format!("/v1/leases/{}", old.as_str().expect("an id"))), 404)
                .await;
        }
        node.put(0, &format!("/key/t/{}", keys[3]), "3").await.expect(200);
        for key in [keys[0], keys[3]] {
            node.delete(0, &format!("/key/t/{key}")).await.expect(200);
        }

        match way {
            "prefix" => drop(out(&node, &format!("revert --prefix t/ --at {at} --yes"))),
            "backup" => drop(out(&node, &format!("revert --prefix t/ --from {file} --yes"))),
            _ => keys.iter().for_each(|key| drop(out(&node, &format!("revert t/{key} --at {at}")))),
        }
        for (key, lease) in keys.iter().zip(leases) {
            node.get(0, &format!("/key/t/{key}")).await.expect_json(200, json!({"value": 1, "lease": lease}));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_above_the_limit_of_a_put_can_be_reverted() {
    let (node, value) = (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, "x".repeat(1_400_000));
    crate::support::Etcd::at(&node, 0).put("large", &value, 0).await.expect("written");
    for change in ["put large 1", "del large"] {
        out(&node, change);
        out(&node, "revert large");
        assert!(out(&node, "get large -o raw") == value, "after {change}");
    }
}

#[test]
fn a_file_without_the_header_of_a_backup_is_not_unpacked_further() {
    let dir = tempfile::tempdir().expect("a directory");
    let (file, mut packed) =
        (dir.path().join("zeros.zst"), zstd::encode_all(&vec![0; 64 << 20][..], 1).expect("packed"));
    // A reader that came this far would complain about the compression instead.
    packed.truncate(packed.len() / 2);
    fs::write(&file, packed).expect("written");
    expect_failure(&bellwether(&["snapshot", "status", &file.to_string_lossy()]), 1, "it is no backup");
}
