//! Backups at their limits: large revisions, and volumes without room.

use bellwether_testkit::{SmallDisk, skip};

use crate::backups::reads::{expect_failure, out};
use crate::support::{Cluster, Request, WAIT_TIMEOUT, bare_command, child, eventually, output_text};

/// Replaces the node with a restore of itself. Returns the revision of a write after that.
async fn restore(node: &Cluster, flags: &str) -> u64 {
    let dir = node.data_dir(0).display().to_string();
    out(node, &format!("snapshot save {dir}.db"));
    node.stop(0).await;
    node.wipe(0);
    let command = format!(
        "snapshot restore {dir}.db --data-dir {dir} --node-id node-1 --port {} {flags}",
        node.port(0)
    );
    out(node, command.trim_end());
    node.start(0).await;
    node.ask_until(0, Request::put("/key/count", "1"), 200).await.etag().expect("a revision")
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_revisions_grow_but_fit_lua_and_large_ones_can_be_lowered() {
    const LUA_LIMIT: u64 = 10_u64.pow(14);
    let node = Cluster::started(1, &[]).await;
    node.put(0, "/key/c", "1").await.expect(200);
    let first = restore(&node, "").await;
    let second = restore(&node, "").await;
    assert!(first < second && second < LUA_LIMIT, "{first}, {second}");

    restore(&node, "--bump-revision 1000000000000000").await;
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970");
    assert!(u128::from(restore(&node, "").await) > now.as_micros(), "large revisions follow the clock, too");
    for key in ["b", "a", "gone", "b"] {
        node.put(0, &format!("/key/{key}"), "2").await.expect(200);
    }
    node.delete(0, "/key/gone").await.expect(200);
    let before = out(&node, "export");

    let lowered = restore(&node, "--lower-revisions").await;
    assert!(lowered < LUA_LIMIT, "{lowered}");
    assert_eq!(out(&node, "export"), before);
    let keys = node.get(0, "/v1/keys").await.json()["keys"].clone();
    let order = [
        (2, "createRevision"),
        (1, "createRevision"),
        (0, "createRevision"),
        (1, "revision"),
        (3, "revision"),
    ];
    let order = order.map(|(key, field)| keys[key][field].as_u64().expect("a revision"));
    assert!(order.is_sorted_by(|earlier, later| earlier < later), "{keys}");
}

/// Writes 4 MB that compress to almost nothing.
async fn fill(node: &Cluster) {
    for key in 0..8 {
        node.put(0, &format!("/key/{key}"), &format!("\"{}\"", "x".repeat(500_000))).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_on_a_tight_volume_is_read_elsewhere_and_never_called_corrupt() {
    let node = Cluster::started(1, &[]).await;
    fill(&node).await;
    let volume = node.data_dir(0).with_file_name("volume");
    let Ok(_disk) = SmallDisk::mount(&volume, 2 << 20).inspect_err(|why| skip(why)) else { return };
    let mut archiver =
        child::command(&node).args(["snapshot", "save", "--follow"]).arg(&volume).spawn().expect("it starts");
    let status = |temporary: &std::path::Path| {
        bare_command()
            .args(["snapshot", "status"])
            .arg(&volume)
            .env("TMPDIR", temporary)
            .output()
            .expect("it runs")
    };

    eventually(WAIT_TIMEOUT, || async {
        let output = status(&std::env::temp_dir());
        output.status.success().then_some(()).ok_or(output_text(&output))
    })
    .await;
    let cramped = status(&volume.join("missing"));
    expect_failure(&cramped, 1, "set TMPDIR");
    assert!(!output_text(&cramped).contains("nothing can be restored"), "{cramped:?}");
    assert!(matches!(archiver.try_wait(), Ok(None)), "the archiver has ended");
}
