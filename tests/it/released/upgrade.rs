//! A cluster changes its version, one member after another, while clients write.

use std::path::PathBuf;
use std::sync::Arc;

use bellwether_client::{Client, Value, WriteOptions};
use futures::future::join_all;
use serde_json::json;

use crate::released::data::opened;
use crate::support::{
    Cluster, Request, Settings, WAIT_TIMEOUT, Workload, as_user, bellwether, eventually, output_text,
};

/// The newest log format.
const NEWEST: u32 = 7;

/// Runs a command of the present version, which must succeed.
fn run(cluster: &Cluster, command: &str) -> String {
    let endpoints = format!("--endpoint={}", cluster.urls().join(","));
    let output = bellwether(&[command.split(' ').collect(), vec![&endpoints[..]]].concat());
    assert!(output.status.success(), "{command}: {output:?}");
    output_text(&output)
}

/// Commands that older versions had, or whose writes they can read.
fn write_as_usual(cluster: &Cluster) {
    for command in ["put plain 1", "put plain 2 --ttl=1h", "txn --put=plain=3", "del plain", "lease grant"] {
        run(cluster, command);
    }
}

/// Waits until all running nodes know that all members read the newest format, and use this one.
async fn uses_format(cluster: &Cluster, in_use: u32) {
    let expected =
        json!({"inUse": in_use, "readByAll": NEWEST, "newest": NEWEST, "rollbackPossible": in_use < NEWEST});
    let is_right = |status: &serde_json::Value| {
        status["logFormat"] == expected && status["idempotencyKeys"] == (in_use >= 5)
    };
    for i in (0..cluster.len()).filter(|i| cluster.runs(*i)) {
        cluster.wait_status(i, is_right).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_cluster_keeps_its_format_until_the_upgrade_is_finished() {
    for with_own_key in [true, false] {
        let cluster = opened("deb0c8d").await;
        uses_format(&cluster, 3).await;
        write_as_usual(&cluster);
        cluster.wait_equal_hashes().await;
        uses_format(&cluster, 3).await;
        assert!(run(&cluster, "status").contains("a rollback is possible"));
        assert!(run(&cluster, "upgrade status").contains("reads format 3 is 0.2.0"));
        assert!(run(&cluster, "status --json").contains(r#""rollbackPossible":true"#));

        if with_own_key {
            let options =
                WriteOptions { idempotency_key: Some("mine".to_owned()), ..WriteOptions::default() };
            let client = Client::new(cluster.urls()).expect("endpoints");
            client.put("keyed", Value::string("v"), &options).await.expect("written");
            uses_format(&cluster, 5).await;
        }
        assert!(run(&cluster, "upgrade finish").contains("no rollback is possible"));
        uses_format(&cluster, NEWEST).await;
        assert!(run(&cluster, "upgrade status").contains("no rollback is possible"));
        assert!(!run(&cluster, "status").contains("rollback"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_not_finished_while_a_member_is_down() {
    let cluster = opened("deb0c8d").await;
    uses_format(&cluster, 3).await;
    cluster.kill9(2);
    cluster.wait_leader().await;

    eventually(WAIT_TIMEOUT, || async {
        let output = bellwether(&["upgrade", "finish", &format!("--endpoint={}", cluster.urls().join(","))]);
        let text = output_text(&output);
        assert!(!output.status.success(), "{text}");
        // A leader may just have been elected.
        if text.contains("node-3 does not answer") { Ok(()) } else { Err(text) }
    })
    .await;
    uses_format(&cluster, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_uses_the_newest_format_also_on_members_that_join() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_with(0, &cluster.env_alone(0)).await;
    uses_format(&cluster, NEWEST).await;
    cluster.wait_leader().await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    uses_format(&cluster, NEWEST).await;
}

/// The versions of all members, as the first one reports them.
async fn versions(cluster: &Cluster) -> Vec<String> {
    let members = cluster.get(0, "/v1/members").await.expect(200).json();
    let members = members["members"].as_array().cloned().unwrap_or_default();
    members.iter().map(|member| member["version"].as_str().unwrap_or_default().to_owned()).collect()
}

/// The command starts at the last member, which is upgraded last.
async fn doctor_names_the_older_members(cluster: &Cluster, older: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let text = output_text(&bellwether(&["doctor", &format!("--endpoint={}", cluster.url(2))]));
        let is_right =
            text.matches("It runs an older version").count() == older && text.contains("3 of 3 voters");
        if is_right { Ok(()) } else { Err(text) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn a_cluster_is_upgraded_and_rolled_back_under_load() {
    let before = std::env::var_os("TEST_PREVIOUS_RELEASE").expect("tests/deployment/upgrade sets it");
    let before = PathBuf::from(before);
    // Since 0.4.0, a node tests a commit and a read for `doctor`, so nothing sets it apart in a report.
    let version = std::process::Command::new(&before).arg("--version").output().expect("it runs");
    let is_older =
        ["0.2.", "0.3."].iter().any(|old| output_text(&version).starts_with(&format!("bellwether {old}")));
    let cluster = Arc::new(Cluster::new(3, &[]));
    for i in 0..3 {
        cluster.start_version(i, &before).await;
    }
    cluster.wait_leader().await;
    let workload = Workload::start(&cluster, Settings { seed: 7, clients: 6 });
    if !is_older {
        workload.wait_progress(50).await;
        let too_early = bellwether(&["upgrade", "finish", &format!("--endpoint={}", cluster.url(0))]);
        assert_eq!(too_early.status.code(), Some(1), "{}", output_text(&too_early));
    }
    for i in 0..3 {
        workload.wait_progress(50).await;
        cluster.term(i);
        cluster.wait_exit(i).await;
        cluster.start(i).await;
        cluster.wait_leader().await;
        if i < 2 {
            let leader = cluster.wait_leader().await;
            let status = cluster.post(leader, "/v1/upgrade/finish", "").await.status;
            // An old leader whose own newest format is in use has nothing to do. The rollback below shows that.
            assert!(status != 200 || leader > i, "an upgraded leader has finished too early");
            // The last member is still old, and does not know that the others are new.
            let refused = bellwether(&["upgrade", "finish", &format!("--endpoint={}", cluster.url(2))]);
            let text = output_text(&refused);
            assert!(!refused.status.success() && text.contains("older version"), "{text}");
        }
        doctor_names_the_older_members(&cluster, if is_older { 2 - i } else { 0 }).await;
    }
    workload.wait_progress(50).await;
    assert_eq!(versions(&cluster).await, [env!("CARGO_PKG_VERSION"); 3]);
    write_as_usual(&cluster);
    run(&cluster, &format!("put large --string {}", "compressible".repeat(1000)));
    assert!(run(&cluster, "upgrade status").contains("a rollback is possible"));
    for i in 0..3 {
        workload.wait_progress(50).await;
        cluster.term(i);
        cluster.wait_exit(i).await;
        cluster.start_version(i, &before).await;
        cluster.wait_leader().await;
    }
    workload.wait_progress(50).await;
    workload.finish().await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade, last release"]
async fn authors_are_true_or_missing_across_an_upgrade_a_rollback_and_a_second_upgrade() {
    let before =
        PathBuf::from(std::env::var_os("TEST_PREVIOUS_RELEASE").expect("tests/deployment/upgrade sets it"));
    let cluster = Cluster::new(3, &[]);
    for i in 0..3 {
        cluster.start_version(i, &before).await;
    }
    let leader = cluster.wait_leader().await;
    for user in ["root", "alice"] {
        let add = json!({"name": user, "password": user}).to_string();
        cluster.post(leader, "/v3/auth/user/add", &add).await.expect(200);
        let grant = json!({"user": user, "role": "root"}).to_string();
        cluster.post(leader, "/v3/auth/user/grant", &grant).await.expect(200);
    }
    cluster.post(leader, "/v3/auth/enable", "{}").await.expect(200);

    let ask_until_done = async |i: usize, user: &str, request: Request| {
        eventually(WAIT_TIMEOUT, || async {
            let reply = cluster.ask(i, as_user(request.clone(), user)).await;
            if reply.status == 200 { Ok(reply.json()) } else { Err(reply.text()) }
        })
        .await
    };
    let write = async |user: &str| {
        let leader = cluster.wait_leader().await;
        ask_until_done(leader, user, Request::put("/key/a", "1")).await["revision"].clone()
    };
    let expect_equal_hashes = async || {
        eventually(WAIT_TIMEOUT, || async {
            let states =
                join_all((0..3).map(|i| ask_until_done(i, "root", Request::get("/v1/state-hash")))).await;
            if states.iter().any(|state| state["applied"] != states[0]["applied"]) {
                return Err(format!("not applied alike: {states:?}"));
            }
            assert!(states.iter().all(|state| state["hash"] == states[0]["hash"]), "{states:?}");
            Ok(())
        })
        .await;
    };

    for is_upgrade in [true, false, true] {
        for i in 0..3 {
            cluster.term(i);
            cluster.wait_exit(i).await;
            if is_upgrade {
                cluster.start(i).await
            } else {
                cluster.start_version(i, &before).await
            };
            write("alice").await;
            expect_equal_hashes().await;
        }
    }
    ask_until_done(cluster.wait_leader().await, "root", Request::post("/v1/upgrade/finish", "")).await;
    let authors = [(write("root").await, "root"), (write("alice").await, "alice")];
    expect_equal_hashes().await;

    for i in 0..3 {
        let history = ask_until_done(i, "root", Request::get("/v1/history/a?consistency=linearizable")).await;
        let versions = history["versions"].as_array().expect("versions");
        let named =
            versions.iter().rev().filter_map(|it| Some((it["revision"].clone(), it["user"].as_str()?)));
        assert_eq!((Vec::from_iter(named), versions.len()), (authors.to_vec(), 11));
    }
}
