//! Directories that are deleted, moved or overwritten while their node runs. The node's open files would go on
//! working, but no later start would find what it writes there.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::storage::disk_rollback::keep_copy;
use crate::support::repository::read;
use crate::support::{Cluster, Files, Request, WAIT_TIMEOUT, copy_dir, eventually};

/// Applies `fault` to the directory of a single node, which must then stop. `fault` also gets an older copy.
async fn stops_after(fault: impl FnOnce(&Path, &Path)) -> Cluster {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    cluster.pause(0);
    let copy = keep_copy(&cluster, 0);
    cluster.resume(0);
    // The node compares its log with what it has seen there at its last check, so there must have been one since.
    for _ in 0..12 {
        cluster.send_until(0, Request::put("/key/a", "2"), 200).await;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }

    cluster.pause(0);
    fault(&cluster.data_dir(0), &copy);
    cluster.resume(0);
    let code = cluster.wait_exit(0).await.expect("an exit code");
    let no_restart = format!("\nRestartPreventExitStatus={code}\n");
    assert!(read("packaging/bellwether.service").contains(&no_restart), "{code}: {}", cluster.log(0));
    assert!(!cluster.has_logged(0, "panicked"), "{}", cluster.log(0));
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_directory_is_deleted_stops_and_creates_nothing() {
    let cluster = stops_after(|dir, _| fs::remove_dir_all(dir).expect("removed")).await;
    assert!(cluster.has_logged(0, "was deleted, moved or replaced"), "{}", cluster.log(0));
    assert!(!cluster.data_dir(0).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_a_single_part_stops_it_too() {
    stops_after(|dir, _| fs::remove_dir_all(dir.join("log")).expect("removed")).await;
    stops_after(|dir, _| fs::remove_file(dir.join("state.redb")).expect("removed")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_was_moved_has_everything_when_it_is_put_back() {
    let cluster = stops_after(|dir, copy| {
        fs::rename(dir, dir.with_extension("moved")).expect("moved");
        copy_dir(copy, dir);
    })
    .await;
    let dir = cluster.data_dir(0);
    let (found, copy) = (Files::read(&dir), Files::read(&dir.with_extension("copy")));
    assert_eq!(found.changes(&copy), Vec::<&String>::new(), "the node wrote into another directory");

    fs::remove_dir_all(&dir).expect("removed");
    fs::rename(dir.with_extension("moved"), &dir).expect("moved");
    cluster.start(0).await;
    let reply = cluster.send_until(0, Request::get("/key/a?consistency=linearizable"), 200).await;
    assert_eq!(reply.json()["value"], 2);
}

/// `cp` writes into the files that are there, so each name still leads to the file that the node has open.
fn overwrite(dir: &Path, copy: &Path) {
    assert!(Command::new("cp").arg("-R").arg(copy.join(".")).arg(dir).status().expect("cp").success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_files_are_overwritten_stops() {
    let cluster = stops_after(overwrite).await;
    assert!(cluster.has_logged(0, "was written here, and is gone"), "{}", cluster.log(0));
}

/// The copy lacks the newest segment, so the end of the log is untouched.
#[tokio::test(flavor = "multi_thread")]
async fn it_also_stops_if_the_log_has_moved_on_since_the_copy() {
    let cluster = Cluster::started(1, &[("LOG_SEGMENT_BYTES", "65536"), ("SCRUB_INTERVAL_MS", "0")]).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    cluster.pause(0);
    let copy = keep_copy(&cluster, 0);
    cluster.resume(0);
    let value = format!("\"{}\"", "x".repeat(10_000));
    for _ in 0..30 {
        cluster.send_until(0, Request::put("/key/a", value.clone()), 200).await;
    }
    let table = |dir: &Path| fs::read(dir.join("state.redb")).expect("a table");
    eventually(WAIT_TIMEOUT, || async {
        if table(&cluster.data_dir(0))[..512] == table(&copy)[..512] {
            Err("no commit yet".to_owned())
        } else {
            Ok(())
        }
    })
    .await;

    cluster.pause(0);
    overwrite(&cluster.data_dir(0), &copy);
    cluster.resume(0);
    eventually(WAIT_TIMEOUT, || async {
        let _ = cluster.send(0, Request::put("/key/b", "1")).await;
        if cluster.runs(0) { Err("it still runs".to_owned()) } else { Ok(()) }
    })
    .await;
    assert_eq!(cluster.wait_exit(0).await, Some(1), "{}", cluster.log(0));
}
