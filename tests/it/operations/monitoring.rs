//! The alert rules and the dashboard in `packaging/monitoring` name only metrics that a cluster has.
//! `tests/clients` checks their syntax with `promtool`.

use futures::future::join_all;

use crate::support::{Cluster, Request, WAIT_TIMEOUT, eventually};

const FILES: [&str; 2] = [
    include_str!("../../../packaging/monitoring/alerts.yml"),
    include_str!("../../../packaging/monitoring/dashboard.json"),
];
/// These have a type on every node, but a series only in a container with a limit, or when something is wrong.
const WITHOUT_SERIES: [&str; 4] = [
    "bellwether_conflict_keys",
    "bellwether_conflict_newest_write_timestamp_seconds",
    "bellwether_memory_limit_bytes",
    "bellwether_finding",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_of_the_alerts_and_the_dashboard_exists() {
    let words = FILES.iter().flat_map(|file| file.split(|c: char| !c.is_ascii_alphanumeric() && c != '_'));
    let is_metric = |word: &&str| ["bellwether_", "process_", "etcd_"].iter().any(|it| word.starts_with(it));
    let names: Vec<&str> = words.filter(is_metric).collect();
    assert!(names.len() > 30, "{names:?}");

    let cluster = Cluster::started_with_tls(3, &[("MAX_INFLIGHT_REQUESTS", "1")]).await;
    cluster.get(cluster.wait_leader().await, "/v1/snapshot").await.expect(200);
    cluster.ask_until(0, Request::get("/v1/snapshot/changes"), 200).await;
    eventually(WAIT_TIMEOUT, || async {
        let mut shown = String::new();
        for i in 0..3 {
            // Some of these are refused, which is a metric, too.
            join_all((0..8).map(|_| cluster.send(i, Request::put("/key/a", "1")))).await;
            shown += &cluster.get(i, "/metrics").await.text();
        }
        let exists = |name: &str| match WITHOUT_SERIES.contains(&name) {
            true => shown.contains(&format!("# TYPE {name} ")),
            false => shown.lines().any(|line| line.split(['{', ' ']).next() == Some(name)),
        };
        let missing: Vec<_> = names.iter().filter(|name| !exists(name)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("no node has {missing:?}")) }
    })
    .await;
}
