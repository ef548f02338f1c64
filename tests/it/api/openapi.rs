//! `/openapi.json` describes what the server does. Schemathesis derives requests from the description, valid and
//! invalid ones, and compares the replies with it.

use std::process::Command;

use serde_json::json;

use crate::support::{Cluster, Request, env_number, seed};

/// Enough requests for each operation to find a wrong type. `TEST_EXAMPLES=500` searches longer.
const DEFAULT_EXAMPLES: u64 = 20;
/// The operations that are left out: streams never end, and changes of the members would end the cluster.
const LEFT_OUT: [&str; 6] = ["Watch", "Events", "MoveLeader", "AddMember", "UpdateMember", "RemoveMember"];
/// The checks that are left out. Some valid parameters exclude each other, or are refused in the present state,
/// such as a revision that the store has not reached. A login is needed only while authentication is on.
const CHECKS_LEFT_OUT: &str = "positive_data_acceptance,ignored_auth";
const SETTINGS: &str = r#"
# Requests that wait for something that never happens would take minutes, or get a 504 by design.
[parameters]
"query.wait" = 0
"query.timeout" = 500
"query.min_revision" = 0

# The default list lacks 413, the refusal of a list that is too long for a body.
[checks.negative_data_rejection]
expected-statuses = [400, 401, 403, 404, 405, 406, 409, 413, 415, 422, 428, 429, "5xx"]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn each_described_request_is_served() {
    let node = Cluster::started(1, &[]).await;
    let document = node.get(0, "/openapi.json").await.expect_json(200, json!({"openapi": "3.1.0"})).json();
    let paths = document["paths"].as_object().expect("paths");
    assert!(paths.len() > 25, "{:?}", paths.keys());
    for (path, operations) in
        paths.iter().filter(|(path, _)| path.starts_with("/v1/") || path.starts_with("/key/"))
    {
        for method in operations.as_object().expect("operations").keys() {
            let target = path.split_once('{').map_or(path.clone(), |(prefix, _)| format!("{prefix}a"));
            let method = http::Method::from_bytes(method.to_uppercase().as_bytes()).expect("a method");
            // An unknown parameter is refused before anything changes.
            let reply =
                node.ask(0, Request::new(method.clone(), format!("{target}?no-such-parameter=1"))).await;
            let text = reply.text();
            assert!(reply.status != 405 && !text.contains("\"Not found\""), "{method} {path}: {text}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Schemathesis: .ci/full conformance"]
async fn schemathesis_finds_no_disagreement() {
    let program = std::env::var_os("TEST_SCHEMATHESIS").expect(".ci/full conformance sets it");
    let _exclusive = crate::support::exclusive().await;
    let node = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("schemathesis.toml"), SETTINGS).expect("written");
    let examples = env_number("TEST_EXAMPLES", DEFAULT_EXAMPLES).to_string();
    let seed = seed().to_string();
    println!("reproduce: TEST_SEED={seed} .ci/full conformance");

    let mut command = Command::new(program);
    command.current_dir(dir.path()).args(["run", &format!("{}/openapi.json", node.url(0))]);
    command.args(["--max-examples", &examples, "--exclude-checks", CHECKS_LEFT_OUT, "--warnings", "off"]);
    command.args(["--phases", "examples,coverage,fuzzing", "--continue-on-failure", "--seed", &seed]);
    command.args(LEFT_OUT.iter().flat_map(|operation| ["--exclude-operation-id", operation]));
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
    let output = output.expect("it starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
}
