//! The commands for operators print JSON, with the same flags as the commands for keys.

use serde_json::{Value, json};

use crate::support::{Cluster, run_ok};

fn as_json(command: &str) -> Value {
    let words: Vec<&str> = command.split(' ').collect();
    let printed = run_ok(&[&words[..], &["--json"]].concat());
    assert_eq!(printed, run_ok(&[&words[..], &["--output", "json"]].concat()), "{command}");
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{command}: {error}: {printed}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_of_a_cluster_and_of_its_backup() {
    let cluster = Cluster::started(1, &[]).await;
    let endpoint = format!("--endpoint={}", cluster.url(0));
    run_ok(&["put", "app/a", "1", &endpoint]);

    let members = as_json(&format!("member list {endpoint}"));
    assert_eq!((&members[0]["nodeId"], &members[0]["voter"]), (&json!("node-1"), &json!(true)));
    assert_eq!(run_ok(&["member", "list", "--output=raw", &endpoint]).trim_end(), "node-1");

    let usage = as_json(&format!("du {endpoint}"));
    assert_eq!(usage["parts"], json!([{"prefix": "app/", "keys": 1, "bytes": 6}]));

    let upgrade = as_json(&format!("upgrade status {endpoint}"));
    assert_eq!((&upgrade["rollbackPossible"], &upgrade["oldestVersion"]), (&json!(false), &json!("0.10.0")));

    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup.db").display().to_string();
    run_ok(&["snapshot", "save", &backup, &endpoint]);
    let status = as_json(&format!("snapshot status {backup}"));
    assert_eq!(status, json!({"kind": "file", "keys": 1, "revision": 2, "verdict": "complete"}));

    assert_eq!(as_json(&format!("alarm list {endpoint}")), json!([]));
    let raised = cluster.post(0, "/v3/maintenance/alarm", r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#).await;
    assert_eq!(raised.status, 200);
    assert_eq!(as_json(&format!("alarm list {endpoint}"))[0]["alarm"], "NOSPACE");
}
