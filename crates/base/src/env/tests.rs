//! Checks what every disk must guarantee while nothing fails: the real disk, the overlay, the fake one, and
//! the one that fails on demand. Only the fake disk can show what happens in a power cut.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use super::blocks::{BLOCK_BYTES, Blocks};
use super::disk::RealDisk;
use super::fake_disk::FakeDisk;
use super::overlay::OverlayDisk;
use super::{Disk, Workers};
use crate::env::failing_disk::{DiskFaults, FailingDisk};

/// Runs one check on all disks, each of them empty.
fn for_each_disk(check: fn(&dyn Disk)) {
    let dir = tempfile::tempdir().expect("a directory");
    check(&RealDisk::open(dir.path()).expect("a real disk"));
    let below = tempfile::tempdir().expect("a directory");
    check(&OverlayDisk::open(below.path(), dir.path()).expect("an overlay"));
    check(&FakeDisk::new());
    check(&FakeDisk::new().boot());
    check(&FailingDisk::new(Arc::new(FakeDisk::new()), DiskFaults::default()));
}

fn read(disk: &dyn Disk, path: &str) -> Vec<u8> {
    let file = disk.open(path, false).expect("the file is there");
    let mut bytes = vec![0; file.len().expect("a length") as usize];
    file.read_at(0, &mut bytes).expect("readable");
    bytes
}

#[test]
fn every_handle_reads_the_latest_data() {
    for_each_disk(|disk| {
        let file = disk.open("d/a", true).expect("made, with its directory");
        file.write_at(3, b"abc").expect("beyond the end: zeros before it");
        file.write_at(4, b"x").expect("in the middle");
        assert_eq!(read(disk, "d/a"), b"\0\0\0axc");
        file.set_len(4).expect("shorter");
        file.set_len(6).expect("longer: zeros behind it");
        assert_eq!(read(disk, "d/a"), b"\0\0\0a\0\0");
        file.sync().expect("sync");
        disk.open("d/a", true).expect("opened, not made anew");
        assert_eq!(read(disk, "d/a").len(), 6);
    });
}

/// Covers whole blocks, which may use direct I/O, partial blocks, and writes that the kernel still buffers. A read must
/// return the latest of them.
#[test]
fn reads_return_the_latest_of_all_writes_synced_or_not() {
    for_each_disk(|disk| {
        let file = disk.open("d/filling", true).expect("made");
        let zeros = Blocks::zeros(3 * BLOCK_BYTES);
        file.write_synced(0, zeros.as_slice()).expect("the file grows");
        disk.rename("d/filling", "d/a").expect("renamed while it is open");
        file.write_at(10, b"held back").expect("written");
        let mut expected = zeros.as_slice().to_vec();
        expected[10..19].copy_from_slice(b"held back");
        assert_eq!(read(disk, "d/a"), expected);
        let mut blocks = Blocks::default();
        blocks.extend(&[b'b'; 3 * BLOCK_BYTES]);
        let two = 2 * BLOCK_BYTES;
        file.write_synced(BLOCK_BYTES as u64, &blocks.as_slice()[..two]).expect("whole blocks");
        expected[BLOCK_BYTES..].fill(b'b');
        assert_eq!(read(disk, "d/a"), expected);
        file.write_synced(5, b"part of a block, over what is held back").expect("a part");
        expected[5..44].copy_from_slice(b"part of a block, over what is held back");
        file.write_at(two as u64, b"c").expect("written");
        expected[two] = b'c';
        assert_eq!(read(disk, "d/a"), expected);
        file.write_synced(0, &blocks.as_slice()[..BLOCK_BYTES]).expect("whole blocks");
        expected[..BLOCK_BYTES].fill(b'b');
        assert_eq!(read(disk, "d/a"), expected);
    });
}

#[test]
fn the_error_of_a_real_file_names_its_path_and_the_failed_action() {
    let dir = tempfile::tempdir().expect("a directory");
    let root = dir.path().canonicalize().expect("there");
    let disk = RealDisk::open(&root).expect("a real disk");
    let file = disk.open("old", true).expect("made");
    disk.rename("old", "new").expect("renamed");
    let error = file.read_at(0, &mut [0]).expect_err("it is empty").to_string();
    assert!(error.starts_with(&format!("cannot read {}: ", root.join("new").display())), "{error}");
    let error = disk.open("missing", false).map(drop).expect_err("it is missing").to_string();
    assert!(error.starts_with(&format!("cannot open {}: ", root.join("missing").display())), "{error}");
}

#[test]
fn an_overlay_shows_changes_and_leaves_the_directory_as_it_is() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = vec![b'a'; 200_000];
    for name in ["changed", "moved", "removed"] {
        std::fs::write(dir.path().join(name), &old).expect("written");
    }
    let disk = OverlayDisk::open(dir.path(), &std::env::temp_dir()).expect("an overlay");
    let file = disk.open("changed", false).expect("there");
    file.write_at(70_000, b"new").expect("written");
    file.set_len(150_000).expect("shorter");
    file.set_len(150_001).expect("longer");
    disk.rename("moved", "there").expect("renamed");
    disk.remove("removed").expect("removed");
    disk.open("added", true).expect("made");
    let mut expected = old[..150_000].to_vec();
    expected[70_000..70_003].copy_from_slice(b"new");
    expected.push(0);
    assert_eq!(read(&disk, "changed"), expected);
    assert_eq!(read(&disk, "there"), old);
    assert_eq!(disk.list("").expect("listed"), ["added", "changed", "there"]);

    for name in ["changed", "moved", "removed"] {
        assert_eq!(std::fs::read(dir.path().join(name)).expect("still there"), old, "{name}");
    }
    assert_eq!(std::fs::read_dir(dir.path()).expect("readable").count(), 3);
    drop(std::fs::File::create(dir.path().join("LOCK")).expect("made"));
    let _reading = OverlayDisk::open(dir.path(), dir.path()).expect("nobody uses it");
    let refused = RealDisk::open(dir.path()).map(drop).map_err(|error| error.kind());
    assert_eq!(refused, Err(ErrorKind::ResourceBusy), "no node starts meanwhile");
    let missing = OverlayDisk::open(&dir.path().join("missing"), dir.path());
    assert_eq!(missing.map(drop).map_err(|error| error.kind()), Err(ErrorKind::NotFound));
}

#[test]
fn a_read_beyond_the_end_fails() {
    for_each_disk(|disk| {
        let file = disk.open("a", true).expect("made");
        file.write_at(0, b"abc").expect("written");
        for offset in [1, 3, 100] {
            let read = file.read_at(offset, &mut [0; 3]);
            assert_eq!(read.map_err(|error| error.kind()), Err(ErrorKind::UnexpectedEof));
        }
    });
}

#[test]
fn a_missing_file_is_not_found_and_can_be_removed() {
    for_each_disk(|disk| {
        let missing = disk.open("a", false).map(drop).map_err(|error| error.kind());
        assert_eq!(missing, Err(ErrorKind::NotFound));
        assert_eq!(disk.rename("a", "b").map_err(|error| error.kind()), Err(ErrorKind::NotFound));
        disk.remove("a").expect("no error");
        assert!(disk.list("nowhere").expect("no error").is_empty());
    });
}

#[test]
fn a_list_names_the_files_of_one_directory_in_order() {
    for_each_disk(|disk| {
        for path in ["b", "a", "d/z", "d/y"] {
            disk.open(path, true).expect("made");
        }
        disk.remove("d/y").expect("removed");
        let own = |dir| disk.list(dir).expect("listed").into_iter().filter(|name| name != "LOCK");
        assert_eq!(own("").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(own("d").collect::<Vec<_>>(), ["z"]);
        disk.sync_dir("d").expect("synced");
        disk.sync_dir("").expect("synced");
    });
}

#[test]
fn a_rename_replaces_a_file_and_keeps_open_handles() {
    for_each_disk(|disk| {
        let (old, new) = (disk.open("a", true).expect("made"), disk.open("a.next", true).expect("made"));
        old.write_at(0, b"old").expect("written");
        new.write_at(0, b"new").expect("written");
        disk.rename("a.next", "a").expect("renamed");
        assert_eq!(read(disk, "a"), b"new");
        new.write_at(3, b"er").expect("written");
        assert_eq!(read(disk, "a"), b"newer");
        old.write_at(0, b"lost").expect("its name is gone, it is not");
        assert_eq!(read(disk, "a"), b"newer");
        assert!(disk.open("a.next", false).is_err());
    });
}

#[test]
fn two_functions_run_and_both_return_their_results() {
    for workers in [Workers::Threads, Workers::Tasks { delay: || Duration::ZERO }] {
        let text = String::from("lent");
        let (first, second) = workers.both("first", || text.len(), || text.as_str()).expect("both");
        assert_eq!((first, second), (4, "lent"));
    }
}

#[test]
fn an_etcd_and_a_node_beside_it_exclude_each_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let database = dir.path().join("member/snap/db");
    std::fs::create_dir_all(database.parent().expect("a directory")).expect("made");
    let running = std::fs::File::create(&database).expect("made");
    running.try_lock().expect("etcd locks its database");
    let refused = OverlayDisk::of_etcd(dir.path(), dir.path()).map(drop).expect_err("etcd runs");
    assert_eq!(refused.kind(), ErrorKind::ResourceBusy);
    running.unlock().expect("etcd has ended");
    let node = OverlayDisk::of_etcd(dir.path(), dir.path()).expect("etcd is stopped");
    assert!(running.try_lock().is_err(), "etcd waits");
    drop(node);
    running.try_lock().expect("the node has ended");
}
