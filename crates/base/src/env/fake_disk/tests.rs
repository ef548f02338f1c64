use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;

fn file(disk: &FakeDisk, path: &str) -> Arc<dyn File> {
    disk.open(path, true).expect("a file")
}

#[test]
fn a_crash_keeps_synced_data_and_may_lose_the_rest() {
    let (mut lost, mut kept, mut torn) = (0, 0, 0);
    for seed in 0..200 {
        let disk = FakeDisk::new();
        let handle = file(&disk, "d/a");
        handle.write_at(0, &[1; 2048]).expect("write");
        handle.sync().expect("sync");
        disk.sync_dir("d").expect("sync_dir");
        handle.write_at(0, &[2; 2048]).expect("write");
        disk.crash(&mut SmallRng::seed_from_u64(seed));
        assert!(handle.sync().is_err(), "a handle from before the crash");
        let bytes = disk.contents("d/a").expect("the synced name");
        match bytes.iter().filter(|b| **b == 2).count() {
            0 => lost += 1,
            2048 => kept += 1,
            _ => torn += 1,
        }
    }
    assert!(lost > 0 && kept > 0 && torn > 0, "{lost} {kept} {torn}");
}

#[test]
fn names_need_a_sync_of_their_own_directory() {
    let mut gone = 0;
    for seed in 0..50 {
        let disk = FakeDisk::new();
        file(&disk, "d/a").sync().expect("sync");
        file(&disk, "b").sync().expect("sync");
        disk.sync_dir("").expect("sync_dir");
        disk.crash(&mut SmallRng::seed_from_u64(seed));
        assert!(disk.contents("b").is_some());
        gone += usize::from(disk.contents("d/a").is_none());
    }
    assert!(gone > 0);
}

#[test]
fn the_power_fails_after_the_given_number_of_operations() {
    let disk = FakeDisk::new();
    let handle = file(&disk, "a");
    disk.stop_after(2);
    handle.write_at(0, b"x").expect("the first");
    handle.sync().expect("the second");
    assert!(disk.stopped() && handle.write_at(1, b"y").is_err() && handle.len().is_err());
    disk.crash(&mut SmallRng::seed_from_u64(1));
    assert!(!disk.stopped());
}

#[test]
fn a_full_disk_refuses_growth_only() {
    let disk = FakeDisk::new();
    let handle = file(&disk, "a");
    handle.write_at(0, &[0; 100]).expect("write");
    disk.set_capacity(Some(100));
    assert_eq!(handle.write_at(1, &[0; 100]).map_err(|e| e.kind()), Err(io::ErrorKind::StorageFull));
    handle.write_at(0, &[1; 100]).expect("no growth");
    assert_eq!(disk.free_bytes(), Some(0));
    disk.set_capacity(Some(110));
    let short = handle.write_at(90, &[2; 100]).map_err(|e| e.kind());
    assert_eq!(short, Err(io::ErrorKind::StorageFull));
    assert_eq!(disk.contents("a").expect("the file"), [&[1; 90][..], &[2; 20]].concat());
}

#[test]
fn a_failed_sync_loses_its_data_for_good() {
    let disk = FakeDisk::new();
    let handle = file(&disk, "a");
    disk.sync_dir("").expect("sync_dir");
    handle.write_at(0, b"lost").expect("write");
    disk.fail_next_sync();
    assert!(handle.sync().is_err());
    handle.write_at(4, b"kept").expect("write");
    handle.sync().expect("the next one");
    assert_eq!(disk.contents("a").expect("readable until then"), b"lostkept");
    disk.crash(&mut SmallRng::seed_from_u64(1));
    assert_eq!(disk.contents("a").expect("the file"), b"\0\0\0\0kept");
}

#[test]
fn a_killed_process_loses_its_handles_but_no_data() {
    let disk = FakeDisk::new();
    let process = disk.boot();
    file(&process, "a").write_at(0, b"x").expect("write");
    disk.kill();
    assert!(process.open("a", false).is_err() && process.list("").is_err());
    assert!(process.remove("a").is_err() && process.sync_dir("").is_err());
    assert_eq!(disk.contents("a").expect("not synced, and there"), b"x");
}
