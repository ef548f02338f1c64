//! An operator who does what `bellwether doctor` says about a conflict.

use serde_json::Value;

use super::{Cluster, WAIT_TIMEOUT, bare_command, bellwether, eventually, output_text, search_path};

/// The findings of `doctor` at the addresses of all nodes.
pub fn findings(cluster: &Cluster) -> Vec<Value> {
    let output = bellwether(&["doctor", "--output=json", "--endpoint", &cluster.urls().join(",")]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    report["findings"].as_array().cloned().unwrap_or_default()
}

/// The findings that each offer one history to keep.
pub fn choices(cluster: &Cluster) -> Vec<Value> {
    let is_choice = |finding: &Value| finding["command"].as_str().is_some_and(|it| it.contains(" resolve "));
    findings(cluster).into_iter().filter(is_choice).collect()
}

/// Runs the command of a finding in a shell, as it is printed.
pub fn paste(finding: &Value) -> Result<(), String> {
    let command = finding["command"].as_str().expect("a command");
    let mut shell = std::process::Command::new("sh");
    shell.env_clear().envs(bare_command().get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = shell.env("PATH", search_path()).args(["-c", command]).output().expect("a shell");
    if output.status.success() { Ok(()) } else { Err(format!("{command}: {}", output_text(&output))) }
}

/// Waits for the choice to keep the data of exactly these nodes, such as `node-1 and node-2`, among so many.
pub async fn wait_choice(cluster: &Cluster, nodes: &str, among: usize) -> Value {
    eventually(WAIT_TIMEOUT, || async {
        let choices = choices(cluster);
        let wanted = choices.iter().find(|it| it["title"] == format!("Choice: keep the data of {nodes}."));
        wanted.filter(|_| choices.len() == among).cloned().ok_or_else(|| format!("{choices:#?}"))
    })
    .await
}

/// Waits until a node is unready for this reason. It may restart on the way there.
pub async fn wait_unready(cluster: &Cluster, i: usize, reason: &str) {
    eventually(WAIT_TIMEOUT, || async {
        let reply =
            cluster.send(i, super::Request::get("/readyz")).await.map_err(|error| error.to_string())?;
        if reply.status == 503 && reply.text().contains(reason) { Ok(()) } else { Err(reply.text()) }
    })
    .await;
}

/// Succeeds if these nodes are ready members of one cluster that has no others, and `doctor` sees no conflict.
pub async fn is_one_cluster(cluster: &Cluster, nodes: &[usize]) -> Result<(), String> {
    let mut ids = Vec::new();
    for i in nodes.iter().copied() {
        let ready = cluster
            .send(i, super::Request::get("/readyz/replica"))
            .await
            .map_err(|error| error.to_string())?;
        let status = cluster.status(i).await?;
        if ready.status != 200 || status["members"].as_array().map(Vec::len) != Some(nodes.len()) {
            return Err(format!("{}: {} {status}", cluster.name(i), ready.text()));
        }
        ids.push(status["clusterId"].clone());
    }
    ids.dedup();
    let conflicts: Vec<Value> =
        findings(cluster).into_iter().filter(|it| it["cause"] == "conflict").collect();
    if ids.len() == 1 && conflicts.is_empty() { Ok(()) } else { Err(format!("{ids:?} {conflicts:#?}")) }
}

pub async fn wait_one_cluster(cluster: &Cluster, nodes: &[usize]) {
    eventually(WAIT_TIMEOUT, || is_one_cluster(cluster, nodes)).await;
}
