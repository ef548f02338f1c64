//! The page, its events, and the lab behind it. `tests/console` tests the page in a browser.

use std::process::Command;

use crate::support::{Cluster, Raw, Request, exclusive};

/// Reads a node's events until they contain all `parts`.
async fn read_events(cluster: &Cluster, node: usize, parts: &[&str]) {
    let mut client = Raw::request(cluster.port(node), b"GET /v1/events HTTP/1.1\r\nHost: a\r\n\r\n").await;
    let has_all = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        parts.iter().all(|part| text.contains(part))
    };
    let heard = client.read_until(has_all).await;
    assert!(has_all(&heard.bytes), "{parts:?} are not all in {}", heard.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_streams_its_events() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let by_leader =
        ["event: node", "Became LEADER", r#""role":"leader""#, r#""granted":true"#, r#""kind":"heartbeat""#];
    read_events(&cluster, leader, &by_leader).await;
    read_events(&cluster, leader, &[r#""election":{"step":"won","term":"#]).await;
    let by_follower = ["event: node", r#""role":"follower""#, r#""election":{"step":"followed","term":"#];
    read_events(&cluster, (leader + 1) % 3, &by_follower).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_runs_only_its_own_scripts() {
    let cluster = Cluster::started(1, &[]).await;
    let page = cluster.ask(0, Request::get("/").header("accept", "text/html")).await.expect(200);
    assert!(page.text().starts_with("<!doctype html>"), "{}", page.text());
    assert!(
        page.header("content-security-policy").is_some_and(|policy| policy.contains("script-src 'self'"))
    );
    cluster.get(0, "/ui/main.js").await.expect(200);
    cluster.get(0, "/ui/shared/http.js").await.expect(200);
    cluster.get(0, "/ui/shared").await.expect(404);
    cluster.get(0, "/ui/../main.rs").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_origins_get_no_events_and_lab_routes_are_off_by_default() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.ask(0, Request::get("/v1/events").header("origin", "http://elsewhere.example")).await.expect(403);
    for path in ["/v1/lab/nodes", "/v1/lab/lessons", "/v1/lab/verdict", "/v1/lab/network"] {
        cluster.get(0, path).await.expect(404);
    }
    // Without `up`, a lab has no processes that it could kill.
    let lab = Cluster::started(1, &[("LAB", "true")]).await;
    lab.get(0, "/v1/lab/lessons").await.expect(200);
    lab.get(0, "/v1/lab/nodes").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn usage_is_reported_by_prefix() {
    let cluster = Cluster::started(1, &[]).await;
    for key in ["app/db/url", "app/name", "top"] {
        cluster.ask(0, Request::put(format!("/key/{key}"), "1")).await.expect(200);
    }
    for (path, keys, first) in [("/v1/usage", 3, "app/"), ("/v1/usage?prefix=app/", 2, "app/db/")] {
        let usage = cluster.get(0, path).await.expect(200).json();
        assert_eq!((usage["keys"].as_u64(), usage["parts"][0]["prefix"].as_str()), (Some(keys), Some(first)));
    }
}

/// The promises of every lesson must still be true.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full long"]
async fn lessons_do_what_they_say() {
    let _exclusive = exclusive().await;
    let check =
        Command::new(env!("CARGO_BIN_EXE_bellwether")).args(["lab", "check"]).output().expect("it runs");
    assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stdout));
}
