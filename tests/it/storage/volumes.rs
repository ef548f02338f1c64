//! Nodes with their default settings on real ext4 with a journal, whose volume counts its flushes and can lose power.

use std::cell::RefCell;
use std::fs;
use std::process::Command;

use bellwether_testkit::Volume;
use futures::future::join_all;

use crate::support::{Cluster, Request, Rng, WAIT_TIMEOUT, exclusive, seed, wait_count};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: .ci/full volumes"]
async fn a_write_flushes_each_disk_once() {
    const WRITES: u64 = 1000;
    let _alone = exclusive().await;
    let cluster = Cluster::with_defaults(3).on_volumes(None).expect("mounted");
    cluster.start_all().await;
    let leader = cluster.wait_leader().await;

    let before = cluster.flushes();
    for _ in 0..WRITES {
        cluster.put(leader, "/key/a?ack=all", "1").await.expect(200);
    }
    let flushes = cluster.flushes_since(before).expect("loop devices count them");

    // The rest is for the database, and for zeroing the next segment.
    let per_write = flushes / (3 * WRITES) as f64;
    assert!((1.0..1.3).contains(&per_write), "{per_write} flushes for each write and disk");
}

/// Cuts the power of all nodes at once while `writers` put values of this size, each time after one to two times `writes`.
/// Returns the cluster, whose nodes all have every acknowledged write.
async fn cut_power(nodes: usize, writers: usize, value_bytes: usize, writes: usize) -> Cluster {
    const CUTS: usize = 8;
    let _alone = exclusive().await;
    let seed = seed();
    println!("reproduce: TEST_SEED={seed} .ci/full volumes");
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::with_defaults(nodes).on_volumes(Some(seed)).expect("mounted");
    let value: String = (0..value_bytes).map(|_| char::from(b'a' + rng.below(26) as u8)).collect();
    let acknowledged = RefCell::new(Vec::new());

    for cut in 0..CUTS {
        cluster.start_all().await;
        let port = cluster.port(cluster.wait_leader().await);
        let goal = acknowledged.borrow().len() + writes + rng.below(writes);
        let writing = (0..writers).map(async |writer| {
            for number in 0.. {
                let key = format!("/key/{cut}-{writer}-{number}");
                match Request::put(format!("{key}?forward=true"), format!("\"{value}\"")).send(port).await {
                    Ok(reply) if reply.status == 200 => acknowledged.borrow_mut().push(key),
                    Ok(_) => {}
                    Err(_) => return,
                }
            }
        });
        let cutting = async {
            wait_count(WAIT_TIMEOUT, goal, || acknowledged.borrow().len()).await;
            cluster.power_cycle();
        };
        tokio::join!(join_all(writing), cutting);
    }

    cluster.start_all().await;
    let leader = cluster.wait_leader().await;
    for key in acknowledged.take() {
        let found = cluster.get(leader, &format!("{key}?consistency=linearizable")).await;
        assert!(found.expect(200).json()["value"] == value, "{key} has another value");
    }
    cluster.wait_equal_hashes().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: .ci/full volumes"]
async fn power_cuts_lose_no_acknowledged_write() {
    // A single node cannot get a lost write back from another.
    for nodes in [1, 3] {
        cut_power(nodes, 8, 300, 600).await;
    }
}

/// Large frames go to segments that are not zeroed. Their blocks read as zeros until the journal says that they are
/// written, so a synced write must also wait for that.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root: .ci/full volumes"]
async fn power_cuts_lose_no_write_in_a_segment_that_was_only_allocated() {
    let cluster = cut_power(1, 2, 900_000, 40).await;

    let files = fs::read_dir(cluster.data_dir(0).join("log")).expect("a log");
    let files = files.map(|file| file.expect("listed").path());
    let newest =
        files.filter(|file| file.extension().is_some_and(|it| it == "seg")).max().expect("a segment");
    let extents = Command::new("filefrag").arg("-v").arg(newest).output().expect("part of e2fsprogs");
    assert!(String::from_utf8_lossy(&extents.stdout).contains("unwritten"), "it was zeroed: {extents:?}");
}

/// The counter-test, with and without the log's flag.
#[test]
#[ignore = "needs root: .ci/full volumes"]
fn a_power_cut_loses_a_direct_write_unless_it_is_synced() {
    const BYTES: usize = 64 * 1024;
    let dir = tempfile::tempdir().expect("a directory");
    let mut volume = Volume::mount(&dir.path().join("volume"), Some(1)).expect("mounted");
    let file = dir.path().join("volume/file");

    for (flags, survives) in [("oflag=direct", false), ("oflag=direct,dsync", true)] {
        fs::write(&file, [1; BYTES]).and_then(|()| fs::File::open(&file)?.sync_all()).expect("written");
        let mut dd = Command::new("dd");
        dd.args(["if=/dev/zero", "of=volume/file", &format!("bs={BYTES}"), "count=1", "conv=notrunc", flags]);
        assert!(dd.current_dir(&dir).output().expect("it runs").status.success());

        volume.cut_power();
        volume.restore_power();
        assert_eq!(fs::read(&file).expect("it was synced") == [0; BYTES], survives, "{flags}");
    }
}
