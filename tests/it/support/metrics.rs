//! Reads the metrics of a node.

use super::Cluster;

/// The sum of a counter's series whose labels contain `label`, or the value of a gauge.
pub async fn metric(cluster: &Cluster, i: usize, name: &str, label: &str) -> u64 {
    let page = cluster.get(i, "/metrics").await.text();
    let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
}
