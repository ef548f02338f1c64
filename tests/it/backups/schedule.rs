//! `snapshot save --every`: when it saves, what it keeps, and how its directory is read.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::backups::follow::{caught_up, follow, stop};
use crate::backups::reads::{expect_failure, out, run};
use crate::support::{Cluster, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, child};

fn every(node: &Cluster, dir: &Path, flags: &[&str]) -> Child {
    let mut command = child::command(node);
    command.args(["snapshot", "save"]).arg(dir).args(flags).stderr(Stdio::piped()).spawn().expect("it runs")
}

async fn wait_note(saver: &mut Child, text: &str) {
    let mut notes = BufReader::new(saver.stderr.as_mut().expect("captured")).lines();
    let found = async { while !notes.next_line().await.expect("text").expect("it runs").contains(text) {} };
    timeout(WAIT_TIMEOUT, found).await.expect("a note in time");
}

/// Saves backups until there are `count` more, and returns the last one.
async fn save(node: &Cluster, dir: &Path, count: usize) -> PathBuf {
    let mut saver = every(node, dir, &["--every=1s"]);
    let (mut lines, mut line) = (child::lines(&mut saver), String::new());
    for _ in 0..count {
        line = child::next(&mut lines).await;
    }
    stop(saver).await;
    line.split(": revision").next().expect("a file").into()
}

fn names(dir: &Path) -> Vec<PathBuf> {
    let mut names: Vec<PathBuf> =
        fs::read_dir(dir).expect("a directory").flatten().map(|it| it.path()).collect();
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_is_retried_soon_and_a_restart_displaces_no_backup() {
    let (node, dir) = (Cluster::new(1, &[]), tempfile::tempdir().expect("a directory"));
    let mut saver = every(&node, dir.path(), &["--every=24h"]);
    wait_note(&mut saver, "the backup failed").await;
    node.start(0).await;
    let mut lines = child::lines(&mut saver);
    while child::next(&mut lines).await.contains(".stale.") {}
    stop(saver).await;

    save(&node, dir.path(), 2).await;
    let mut saved = names(dir.path());
    saved.retain(|file| !file.to_string_lossy().contains(".stale."));
    for keep in [saved.len(), 1] {
        let mut saver = every(&node, dir.path(), &["--every=24h", &format!("--keep={keep}")]);
        wait_note(&mut saver, "the next backup is due in 23h").await;
        stop(saver).await;
        let left: Vec<&PathBuf> = saved.iter().filter(|file| file.exists()).collect();
        assert_eq!(left, Vec::from_iter(&saved[saved.len() - keep..]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_gives_its_newest_state_unless_its_clusters_are_unrelated() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let (dir, from) = (dir.path(), format!("get k/0 --from {}", dir.path().display()));
    let write =
        async |value: &str| drop(node.ask_until(0, Request::put("/key/k/0", value.to_owned()), 200).await);
    write("1").await;
    let archiver = follow(&node, dir, &[]);
    caught_up(&node, dir).await;
    stop(archiver).await;
    write("2").await;
    let good = save(&node, dir, 1).await;
    assert_eq!((out(&node, &from), out(&node, &format!("{from} --at 2"))), ("2\n".into(), "1\n".into()));
    assert!(out(&node, &format!("snapshot status {}", dir.display())).contains(&*good.to_string_lossy()));

    node.stop(0).await;
    node.wipe(0);
    node.start(0).await;
    write("3").await;
    save(&node, dir, 1).await;
    expect_failure(&run(&node, &from), 2, &format!("{} (1 keys at revision 3)", good.display()));
    expect_failure(&run(&node, &format!("snapshot status {}", dir.display())), 0, "unrelated clusters");

    // A restored cluster continues both.
    node.stop(0).await;
    node.wipe(0);
    let place = format!("--data-dir {} --node-id node-1 --port {}", node.data_dir(0).display(), node.port(0));
    out(&node, &format!("snapshot restore {} {place}", good.display()));
    node.start(0).await;
    write("4").await;
    save(&node, dir, 2).await;
    assert_eq!(out(&node, &from), "4\n");

    // A small bump does not show that, but only this cluster has the revision.
    node.stop(0).await;
    node.wipe(0);
    out(&node, &format!("snapshot restore {} {place} --bump-revision 100", good.display()));
    node.start(0).await;
    write("5").await;
    let revision = node.status(0).await.expect("a status")["revision"].clone();
    save(&node, dir, 2).await;
    assert_eq!(out(&node, &format!("{from} --at {revision}")), "5\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn older_files_and_renamed_series_stay_usable() {
    let (node, dir) =
        (Cluster::started(1, &[LONGER_ELECTION_TIMEOUT]).await, tempfile::tempdir().expect("a directory"));
    let (dir, from) = (dir.path(), format!("get k/0 --from {}", dir.path().display()));
    for value in ["1", "2"] {
        node.put(0, "/key/k/0", value).await.expect(200);
        out(&node, "compact --yes");
        save(&node, dir, 1).await;
    }
    assert_eq!(out(&node, &format!("{from} --at 2")), "1\n");

    let follow_once = async || {
        let mut archiver = follow(&node, dir, &["--keep=1"]);
        let mut lines = child::lines(&mut archiver);
        while !child::next(&mut lines).await.contains(" bytes") {}
        stop(archiver).await;
    };
    follow_once().await;
    let series = names(dir).into_iter().find(|path| path.is_dir()).expect("a series");
    let kept = series.with_extension("before-incident");
    fs::rename(&series, &kept).expect("renamed");
    let before = names(&kept);
    follow_once().await;
    assert_eq!(names(&kept), before);

    // A newer file that is cut off does not hide the series.
    fs::write(dir.join("2099-01-01T000000Z.db.zst"), [0x28, 0xB5, 0x2F, 0xFD]).expect("written");
    expect_failure(&run(&node, &from), 0, "Reading the continuous backup instead");
}
