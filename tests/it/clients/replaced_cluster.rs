//! The cluster at an address is replaced by another one, in which the same revisions mean something else.

use bellwether_client::{Error, KeyRange, ReadOptions};
use serde_json::json;

use crate::cli::revert::pause;
use crate::storage::disk_rollback::{keep_copy, roll_back_disk};
use crate::support::{Cluster, Request, client, run_ok};

const CLUSTER: &str = "x-bellwether-cluster";

async fn set_up_again(node: &Cluster) {
    node.stop(0).await;
    node.wipe(0);
    node.start(0).await;
    node.wait_leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_lists_and_reverts_notice_another_cluster() {
    let node = Cluster::started(1, &[]).await;
    let fill = async || {
        for key in ["a", "b", "c"] {
            node.put(0, &format!("/key/{key}"), "1").await.expect(200);
        }
    };
    fill().await;
    let (client, all) = (client(&node), KeyRange::All);
    let mut watch = client.watch(&all, None).await.expect("a watch");
    let mut pages = client.pages(&all, &ReadOptions::default()).with_rows(1);
    let listed = pages.next().await.expect("read").expect("a page").revision;
    let mut revert = client.preview_revert("", 1, None);
    revert.next().await.expect("a preview");

    set_up_again(&node).await;
    let browser = Request::get("/v1/watch").header("last-event-id", "4");
    node.ask(0, browser).await.expect_json(410, json!({"code": "compacted"}));
    // Now the revisions alone give nothing away.
    fill().await;
    for error in [
        watch.next().await.err(),
        client.watch(&all, Some(listed)).await.err(),
        pages.next().await.err(),
        revert.confirm().next().await.err(),
    ] {
        assert!(matches!(&error, Some(Error::Compacted { oldest: None, .. })), "{error:?}");
    }

    let listing = client.list(&all, &ReadOptions::default()).await.expect("read");
    assert_eq!(listing.entries.len(), 3);
    let _watch = client.watch(&all, Some(listing.revision)).await.expect("a watch of the new cluster");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_notices_that_its_cluster_was_rolled_back() {
    let node = Cluster::started(1, &[]).await;
    node.stop(0).await;
    let copy = keep_copy(&node, 0);
    node.start(0).await;
    node.wait_leader().await;
    node.put(0, "/key/a", "1").await.expect(200);
    let mut watch = client(&node).watch(&KeyRange::All, None).await.expect("a watch");
    let mut for_later = client(&node).watch(&KeyRange::All, Some(3)).await.expect("a watch");

    node.stop(0).await;
    roll_back_disk(&node, 0, &copy);
    node.start(0).await;
    node.wait_leader().await;
    assert!(matches!(watch.next().await, Err(Error::Compacted { .. })));

    // A caller may wait for a revision that nobody has seen yet.
    let writes = async {
        for key in ["a", "b", "c"] {
            node.put(0, &format!("/key/{key}"), "1").await.expect(200);
        }
    };
    assert_eq!(tokio::join!(for_later.next(), writes).0.map(|changes| changes.revision), Ok(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_check_a_cursor_sends_the_client_away() {
    let nodes = Cluster::started(3, &[]).await;
    for node in 0..3 {
        nodes.kill9(node);
    }
    nodes.start(0).await;

    // If the stream stayed open until a leader is elected, nothing would check the cursor again.
    let watch = || Request::get("/v1/watch").header("last-event-id", "99");
    let (alone, ()) = tokio::join!(nodes.ask(0, watch()), nodes.start(1));
    assert!(alone.text().contains("urn:bellwether:"), "the stream ends with an error: {}", alone.text());
    nodes.wait_leader().await;
    nodes.ask(0, watch()).await.expect_json(410, json!({"code": "compacted"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_with_its_cluster_or_its_date_fits_no_other_cluster() {
    let node = Cluster::started(1, &[]).await;
    node.put(0, "/key/a", "1").await.expect(200);
    let old = node.get(0, "/key/a").await.expect(200);
    let (cluster, date) = (old.header(CLUSTER).expect("an id"), old.header("last-modified").expect("a date"));
    let tagged = || Request::get("/key/a").header("if-none-match", "\"2\"");
    let (of_script, of_cache) =
        (tagged().header(CLUSTER, cluster), tagged().header("if-modified-since", date));
    let fetched_later = tagged().header("if-modified-since", "Fri, 31 Dec 9999 23:59:59 GMT");
    for request in [&of_script, &of_cache, &fetched_later] {
        node.ask(0, request.clone()).await.expect(304);
    }

    pause().await;
    set_up_again(&node).await;
    assert_eq!(node.put(0, "/key/a", "2").await.etag(), old.etag());
    node.ask(0, of_script).await.expect_json(410, json!({"code": "other-cluster"}));
    node.ask(0, of_cache).await.expect_json(200, json!({"value": 2}));
    let swap = Request::put("/key/a", "3").header("if-match", "\"2\"");
    node.ask(0, swap.clone().header(CLUSTER, cluster))
        .await
        .expect_json(410, json!({"outcome": "not_applied"}));
    node.ask(0, swap).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_after_a_restore_can_be_undone_by_its_time() {
    let node = Cluster::started(1, &[]).await;
    node.put(0, "/key/a", "1").await.expect(200);
    let dir = tempfile::tempdir().expect("a directory");
    let (backup, data) = (dir.path().join("backup.db").display().to_string(), node.data_dir(0));
    run_ok(&["snapshot", "save", &backup, "--endpoint", &node.url(0)]);
    node.stop(0).await;
    node.wipe(0);
    let (data, port) = (data.display().to_string(), node.port(0).to_string());
    run_ok(&[
        "snapshot",
        "restore",
        &backup,
        "--data-dir",
        &data,
        "--port",
        &port,
        "--node-id",
        node.name(0),
    ]);
    node.start(0).await;
    node.wait_leader().await;

    let time = crate::cli::revert::rfc3339(pause().await);
    node.put(0, "/key/a", "2").await.expect(200);
    run_ok(&["revert", "--prefix", "a", "--at", &time, "--endpoint", &node.url(0)]);
    node.get(0, "/key/a").await.expect_json(200, json!({"value": 1}));
}
