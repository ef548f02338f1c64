//! `bellwether lab up`: the requests of its page. The browser tests have the page itself.

use std::path::Path;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::repository::read;
use crate::support::{Cluster, Process, Request, WAIT_TIMEOUT, bare_command, eventually, output_text};

async fn wait_nodes(page: u16, holds: impl Fn(&[Value]) -> bool) -> Value {
    eventually(WAIT_TIMEOUT, || async {
        let state = Request::get("/state").send(page).await.map_err(|error| error.to_string())?.json();
        if holds(state["nodes"].as_array().expect("nodes")) {
            Ok(state)
        } else {
            Err(state["nodes"].to_string())
        }
    })
    .await
}

fn leader_among(nodes: &[Value]) -> Option<usize> {
    nodes.iter().position(|node| node["process"] == "running" && node["role"] == "leader")
}

async fn act(page: u16, action: Value) -> (u16, String) {
    let request = Request::post("/action", action.to_string()).header("content-type", "application/json");
    let reply = request.send(page).await.expect("a reply");
    (reply.status.as_u16(), reply.text())
}

/// Runs the example of Raft from `dir`, with this command for each node.
fn lab_up(ports: &Cluster, dir: &Path, node: &[&str]) -> Process {
    std::fs::write(dir.join("node.py"), read("examples/raft/node.py")).expect("written");
    let mut command = bare_command();
    command.args(["lab", "up", "--port", &ports.port(0).to_string(), "--"]).args(node);
    command.current_dir(dir).env("TIMEOUT_SECONDS", "1").env("TMPDIR", dir);
    Process::spawn(command, &ports.log_path("lab")).expect("it starts")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_students_cluster_is_shown_and_broken() {
    // Only for its ports.
    let ports = Cluster::new(4, &[]);
    let page = ports.port(3);
    let dir = tempfile::tempdir().expect("a directory");
    let _lab = lab_up(&ports, dir.path(), &["python3", "node.py"]);

    let state = wait_nodes(page, |nodes| leader_among(nodes).is_some()).await;
    let old = leader_among(state["nodes"].as_array().expect("nodes")).expect("a leader");
    let (_, written) =
        act(page, json!({"action": "write", "node": old, "key": "name", "value": "Alice"})).await;
    assert!(written.contains("acknowledged"), "{written}");

    assert_eq!(act(page, json!({"action": "kill", "node": old})).await.0, 200);
    let killed =
        wait_nodes(page, |nodes| nodes[old]["process"] == "killed" && leader_among(nodes).is_some()).await;
    let edited = read("examples/raft/node.py").replace("Store Node", "Edited Node");
    std::fs::write(dir.path().join("node.py"), edited).expect("written");
    assert_eq!(act(page, json!({"action": "heal"})).await.0, 200);
    let state =
        wait_nodes(page, |nodes| nodes[old]["process"] == "running" && nodes[old]["leaderId"].is_string())
            .await;
    let term = |state: &Value| state["nodes"][old]["term"].as_u64();
    assert!(term(&state) > term(&killed), "the page shows the status from before the restart: {state}");
    let is_granted = |it: &Value| {
        it["kind"] == "vote" && it["reply"].as_str().is_some_and(|it| it.contains("granted=true"))
    };
    assert!(state["messages"].as_array().expect("messages").iter().any(is_granted), "{state}");

    let output = Request::get(format!("/output/node-{}", old + 1)).send(page).await.expect("a reply").text();
    assert!(output.contains("Store Node") && output.contains("Edited Node"), "{output}");

    for wrong in [
        json!({"action": "kill", "node": 3}),
        json!({"action": "link", "from": 1, "to": 1, "cut": true, "delayMs": 0}),
        json!({"action": "link", "from": 0, "to": 1, "cut": false, "delayMs": u64::MAX}),
        json!({"action": "read", "key": "a b\r\n"}),
    ] {
        assert_eq!(act(page, wrong.clone()).await.0, 400, "{wrong}");
    }
    // Another site can send a form, or point a name of its own at this port.
    let form = Request::post("/action", r#"{"action":"heal"}"#).header("content-type", "text/plain");
    assert_eq!(form.send(page).await.expect("a reply").status, 415);
    assert!(Request::get("/").send(page).await.expect("a reply").text().contains("/ui/student/main.js"));
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_in_a_group_of_its_own_is_paused_and_resumed() {
    let ports = Cluster::new(4, &[]);
    let page = ports.port(3);
    let dir = tempfile::tempdir().expect("a directory");
    let _lab = lab_up(&ports, dir.path(), &["sh", "-c", "setsid python3 node.py & wait"]);

    let state = wait_nodes(page, |nodes| leader_among(nodes).is_some()).await;
    let old = leader_among(state["nodes"].as_array().expect("nodes")).expect("a leader");

    // The others elect a leader only if the heartbeats have stopped.
    assert_eq!(act(page, json!({"action": "pause", "node": old})).await.0, 200);
    wait_nodes(page, |nodes| leader_among(nodes).is_some_and(|new| new != old)).await;

    assert_eq!(act(page, json!({"action": "resume", "node": old})).await.0, 200);
    wait_nodes(page, |nodes| nodes[old]["term"].as_u64() > state["nodes"][old]["term"].as_u64()).await;
}

#[test]
fn a_node_that_does_not_start_ends_the_lab_with_the_reason() {
    let ports = Cluster::new(4, &[]);
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = bare_command();
    command.args(["lab", "up", "--port", &ports.port(0).to_string(), "--", "python3", "missing.py"]);
    let output = command.current_dir(dir.path()).stdin(Stdio::null()).output().expect("it runs");
    assert!(
        output.status.code() == Some(1) && output_text(&output).contains("A file or a module is missing"),
        "{output:?}"
    );
}
