//! Large deletions, long pages, large reverts and crowds on a node with 64 MiB. Its mount namespace only pretends that limit.

#![cfg(target_os = "linux")]

use std::ops::Range;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bellwether_node::ChangePage;
use futures::future::join_all;
use prost::Message;
use serde_json::{Value, json};

use crate::support::{
    Cluster, Peak, Request, bellwether, exclusive, output_text, run_ok, skip, write_start_with_mounts,
};

/// The size at which a page ends on such a node.
const PAGE_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(120);

async fn small_node() -> Option<Cluster> {
    let dir = tempfile::tempdir().expect("a directory");
    let script = dir.path().join("start");
    let limit = "mount -t tmpfs none /sys/fs/cgroup && echo 67108864 >/sys/fs/cgroup/memory.max";
    if !write_start_with_mounts(&script, limit, &format!(r#""{}""#, env!("CARGO_BIN_EXE_bellwether"))) {
        skip("this user cannot create a mount namespace");
        return None;
    }
    let node = Cluster::new(1, &[("MAX_TXN_OPS", "1000")]);
    node.start_version(0, &script).await;
    node.wait_leader().await;
    Some(node)
}

/// Writes keys below `prefix`, and returns the last revision.
async fn fill(node: &Cluster, prefix: &str, numbers: Range<u64>, value: &str) -> u64 {
    let (value, mut revision) = (BASE64_STANDARD.encode(value), None);
    for some in Vec::from_iter(numbers).chunks((PAGE_BYTES / 2 / value.len()).min(1000)) {
        let put = |number| json!({"request_put": {"key": BASE64_STANDARD.encode(format!("{prefix}{number:060}")), "value": value}});
        let txn = json!({"success": Vec::from_iter(some.iter().map(put))});
        let done = node.send_until(0, Request::post("/v3/kv/txn", txn.to_string()), 200).await.json();
        revision = done["header"]["revision"].as_str().and_then(|text| text.parse().ok());
    }
    revision.expect("a revision")
}

async fn delete(node: &Cluster, prefix: &str) -> u64 {
    let request = Request::delete(format!("/v1/keys?prefix={prefix}&timeout=60s")).timeout(TIMEOUT);
    node.ask(0, request).await.expect(200).json()["revision"].as_u64().expect("a revision")
}

async fn count(node: &Cluster, prefix: &str) -> Value {
    node.get(0, &format!("/v1/keys?prefix={prefix}&limit=1")).await.expect(200).json()["count"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_deletion_is_sent_whole_and_held_only_once() {
    const KEYS: u64 = 200_000;
    let _alone = exclusive().await;
    let Some(node) = small_node().await else { return };
    let before = fill(&node, "app/", 0..KEYS, "1").await;
    let deletion = delete(&node, "app/").await;
    node.put(0, "/key/later", "1").await.expect(200);
    // The flush of the deletion takes memory, too.
    node.send_until(0, Request::post("/v3/maintenance/defragment", "{}").timeout(TIMEOUT), 200).await;

    let measured = async |target: String| {
        let peak = Peak::watch(node.pid(0));
        let reply = node.ask(0, Request::get(&target).timeout(TIMEOUT)).await.expect(200);
        let (growth, bytes) = (peak.growth(), reply.body.len() as u64);
        assert!(growth < bytes * 3 / 2, "{target}: {growth} bytes of memory for a page of {bytes}");
        assert_eq!(reply.header("content-length"), Some(&*bytes.to_string()));
        reply
    };
    let backup = measured(format!("/v1/snapshot/changes?since={before}")).await;
    let page = ChangePage::decode(backup.body).expect("a page");
    assert_eq!((page.after, page.last, page.complete_at_ms), (before, deletion, 0));

    let page = measured(format!("/v1/changes?since={before}&limit=1")).await.json();
    assert_eq!((&page["next"], &page["more"]), (&json!(deletion), &json!(true)));
    let keys = page["changes"].as_array().expect("rows").iter().map(|row| row["key"].clone());
    assert!(keys.eq((0..KEYS).map(|number| json!(format!("app/{number:060}")))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_ends_at_the_size_of_its_json() {
    let Some(node) = small_node().await else { return };
    // The description of a change repeats the path for each field, and JSON has six bytes for a control character.
    let object = |value: u64| {
        let fields = serde_json::Map::from_iter((0..50).map(|field| (field.to_string(), json!(value))));
        json!({"a".repeat(50): {"b".repeat(50): fields}}).to_string()
    };
    let escaped = "\u{1}".repeat(5_000);
    let created = fill(&node, "objects/", 0..300, &object(1)).await;
    let changed = fill(&node, "objects/", 0..300, &object(2)).await;
    fill(&node, "texts/", 0..100, &escaped).await;
    for _ in 0..100 {
        fill(&node, "one", 0..1, &escaped).await;
    }

    // The rows, their number, the first page, and how a page names the next one.
    type Next = fn(&Value) -> String;
    let lists: [(&str, usize, String, Next); 4] = [
        (
            "versions",
            300,
            format!("/v1/history/objects/?prefix=true&excerpts=true&since={created}"),
            |page| format!("&cursor={}", page["cursor"].as_str().expect("a cursor")),
        ),
        ("keys", 100, "/v1/keys?prefix=texts/".to_owned(), |page| {
            format!("&start={}", page["next"].as_str().expect("a key").replace('\0', "%00"))
        }),
        ("versions", 100, format!("/v1/history/one{:060}?consistency=local", 0), |page| {
            let last = page["versions"].as_array().and_then(|rows| rows.last()).expect("a row");
            format!("&before={}", last["revision"])
        }),
        ("changes", 100, "/v1/changes?prefix=one".to_owned(), |page| format!("&since={}", page["next"])),
    ];
    for (name, expected, target, next) in lists {
        let mut position = if name == "changes" { format!("&since={changed}") } else { String::new() };
        let mut rows = 0;
        loop {
            let reply = node.get(0, &format!("{target}&limit=10000{position}")).await.expect(200);
            assert!(reply.body.len() < 2 * PAGE_BYTES, "{target}: a page of {} bytes", reply.body.len());
            let page = reply.json();
            rows += page[name].as_array().expect("rows").len();
            if page["more"] == false {
                break;
            }
            position = next(&page);
        }
        assert_eq!(rows, expected, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_that_would_compact_its_own_target_is_refused_and_its_advice_works() {
    const KEYS: u64 = 140_000;
    let _alone = exclusive().await;
    let Some(node) = small_node().await else { return };
    let target = fill(&node, "app/", 0..KEYS, "1").await;
    let deletion = delete(&node, "app/").await;

    let revert = format!("/v1/revert?prefix=app/&revision={target}&since={deletion}");
    for request in
        [Request::get(&revert), Request::post(&revert, ""), Request::post(format!("{revert}&only=true"), "")]
    {
        let refusal = node.ask(0, request.timeout(TIMEOUT)).await.expect(400).text();
        assert!(refusal.contains(&format!("export PREFIX --at {target} --file old.jsonl")), "{refusal}");
    }
    assert_eq!(count(&node, "app/").await, 0);

    let (dir, url) = (tempfile::tempdir().expect("a directory"), node.url(0));
    let file = dir.path().join("old.jsonl").display().to_string();
    run_ok(&["export", "app/", "--at", &target.to_string(), "--file", &file, "--endpoint", &url]);
    run_ok(&["import", &file, "--into", "app/", "--endpoint", &url]);
    assert_eq!(count(&node, "app/").await, KEYS);
}

#[tokio::test(flavor = "multi_thread")]
async fn several_ranges_are_refused_together() {
    let _alone = exclusive().await;
    let Some(node) = small_node().await else { return };
    fill(&node, "app/a/", 0..70_000, "1").await;
    fill(&node, "app/b/", 0..70_000, "1").await;
    let first = delete(&node, "app/a/").await;
    node.put(0, "/key/other", "1").await.expect(200);
    let list = format!("{first},{}", delete(&node, "app/b/").await);

    let output =
        bellwether(&["revert", "app/", "--prefix", "--only", &list, "--yes", "--endpoint", &node.url(0)]);
    assert!(output_text(&output).contains("too large"), "{}", output_text(&output));
    assert_eq!(count(&node, "app/").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_that_compacts_only_older_history_is_not_refused() {
    const KEYS: u64 = 40_000;
    let _alone = exclusive().await;
    let Some(node) = small_node().await else { return };
    fill(&node, "app/", 0..KEYS, "1").await;
    // These keys leave 3.6 of the 4.8 MB that the history may take, and the revert needs 1.6. They are most of what was
    // written, so the older half of the history ends among them.
    for round in 0..15 {
        let prefix = format!("j{round:02}/");
        fill(&node, &prefix, 0..1_000, &"1".repeat(2_000)).await;
        delete(&node, &prefix).await;
        // The store knows what was written only for whole seconds.
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let deletion = delete(&node, "app/").await.to_string();
    assert!(!node.has_logged(0, "Compacting history"));

    let output =
        bellwether(&["revert", "app/", "--prefix", "--only", &deletion, "--yes", "--endpoint", &node.url(0)]);
    assert!(output.status.success(), "{}", output_text(&output));
    assert_eq!(count(&node, "app/").await, KEYS);
    node.wait_logged(0, "Compacting history").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_a_whole_folder_take_turns() {
    let _alone = exclusive().await;
    let Some(node) = small_node().await else { return };
    let document = |value: u8| Value::from_iter((0..10_000).map(|key| (key.to_string(), value))).to_string();
    node.send_until(0, Request::put("/v1/tree/f/", document(1)), 200).await;

    for (clients, request) in [
        (200, Request::get("/v1/tree/f/")),
        (30, Request::put("/v1/tree/f/?dry_run=true&timeout=60s", document(2))),
        (30, Request::get("/v1/revert?prefix=f/&revision=1&timeout=60s")),
        (30, Request::post("/v1/txn?timeout=60s", r#"{"then":[{"getPrefix":"f/"}]}"#)),
        (60, Request::post("/v3/kv/range", r#"{"key":"Zi8=","range_end":"ZjA="}"#)),
    ] {
        let peak = Peak::watch(node.pid(0));
        let ask = async |_| node.ask(0, request.clone().timeout(TIMEOUT)).await.status.as_u16();
        let statuses = join_all((0..clients).map(ask)).await;
        assert!(statuses.contains(&200) && statuses.iter().all(|it| [200, 429].contains(it)), "{statuses:?}");
        assert!(peak.growth() < 48 << 20, "{request:?}: {} bytes", peak.growth());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_that_nobody_reads_are_few() {
    let Some(node) = small_node().await else { return };
    // More than the buffers of a connection take.
    fill(&node, "app/", 0..100, &"x".repeat(300_000)).await;
    let client = bellwether_client::Client::new([node.url(0)]).expect("a URL");
    let unread = join_all((0..2).map(|_| client.download("/v1/snapshot"))).await;
    assert!(unread.iter().all(Result::is_ok));

    assert!(node.get(0, "/v1/snapshot").await.expect(429).text().contains("too many backups"));
    drop(unread);
    node.ask(0, Request::get("/v1/snapshot").timeout(TIMEOUT)).await.expect(200);
}
