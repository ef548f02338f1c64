//! The settings and the checks with which a cluster runs behind a load balancer.

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use serde_json::json;

use crate::backups::reads::{expect_failure, out, run};
use crate::operations::client_path::{finding, leak};
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, bellwether, eventually, others, output_text,
    run_ok, skip,
};

#[tokio::test(flavor = "multi_thread")]
async fn forwarding_and_linearizable_reads_can_be_the_default() {
    let settings = [("FORWARD", "true"), ("CONSISTENCY", "linearizable"), LONGER_ELECTION_TIMEOUT];
    let cluster = Cluster::started(3, &settings).await;
    let leader = cluster.wait_leader().await;
    let [follower, other] = others(leader);
    for value in 0..20 {
        cluster.put(follower, "/key/a", &value.to_string()).await.expect(200);
        cluster.get(other, "/key/a").await.expect_json(200, json!({"value": value}));
    }
    cluster.put(follower, "/key/a?forward=false", "1").await.expect(503);
    cluster.put(follower, "/key/a?redirect=true", "1").await.expect(307);

    // Plain requests wait for the election.
    cluster.kill9(leader);
    cluster.get(other, "/key/a?timeout=60s").await.expect_json(200, json!({"value": 19}));
    cluster.put(follower, "/key/a?timeout=60s", "19").await.expect(200);

    cluster.kill9(follower);
    assert!(cluster.get(other, "/key/a?timeout=300ms").await.status.is_server_error());
    cluster.get(other, "/key/a?consistency=local").await.expect_json(200, json!({"value": 19}));
    assert_eq!(run_ok(&["--endpoint", &cluster.url(other), "get", "a", "--local"]).trim_end(), "19");
    for command in [&["history", "a"][..], &["du"], &["ls"]] {
        run_ok(&[&["--endpoint", &cluster.url(other)], command, &["--local"]].concat());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for a streak of refusals: .ci/run slow"]
async fn a_client_that_keeps_writing_to_a_follower_is_a_finding() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let [follower, other] = others(cluster.wait_leader().await);
    let write = async {
        loop {
            cluster.put(follower, "/key/a", "1").await;
            cluster.put(other, "/key/a?forward=false", "1").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    // `finding` blocks its thread.
    let endpoint = cluster.url(follower);
    let found = tokio::spawn(async move { finding(&endpoint, "follower-writes").await });
    let found = tokio::select! { () = write => unreachable!(), found = found => found.expect("no panic") };

    assert_eq!(found["nodes"], json!([cluster.name(follower)]));
    assert!(
        found["advice"].as_str().is_some_and(|advice| advice.contains("BELLWETHER_FORWARD=true")),
        "{found}"
    );
    let responses = cluster.get(other, "/v1/facts").await.json()["responses"].take();
    assert!(responses.as_array().expect("a list").iter().all(|it| it["misdirected"] == 0), "{responses}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_goes_through_a_follower_while_the_leader_refuses_connections() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, ("MAX_CONNECTIONS", "32")]).await;
    let leader = cluster.wait_leader().await;
    let _leaked = leak(1, cluster.port(leader)).await.expect("accepted");
    for endpoints in [cluster.urls().join(","), cluster.url(others(leader)[0])] {
        run_ok(&["put", "a", "1", "--timeout=20s", "--endpoint", &endpoints]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gate_of_a_rolling_restart_fails_while_a_voter_is_down() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let follower = others(cluster.wait_leader().await)[0];
    let wait_open = || {
        eventually(WAIT_TIMEOUT, || async {
            let status = run(&cluster, "status --all-ready");
            status.status.success().then_some(()).ok_or(output_text(&status))
        })
    };
    wait_open().await;

    cluster.kill9(follower);
    expect_failure(
        &run(&cluster, "status --all-ready"),
        1,
        &format!("the voter {} is down", cluster.name(follower)),
    );
    out(&cluster, "status --ready");
    cluster.start(follower).await;
    wait_open().await;
}

/// Waits until `doctor` has this text, or no longer has it.
async fn wait_said(flags: &[&str], text: &str, is_wanted: bool) -> String {
    eventually(WAIT_TIMEOUT, || async {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let said = output_text(&bellwether(&[&["doctor"], flags].concat()));
        if said.contains(text) == is_wanted && said.contains("failure") { Ok(said) } else { Err(said) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_that_was_renewed_without_its_key_is_a_finding_until_it_is_repaired() {
    let cluster = Cluster::started_with_tls(1, &[]).await;
    let (certs, url) = (cluster.certs(), cluster.url(0));
    let flags = ["--endpoint", &url, &format!("--cacert={}", certs.path("ca.crt").display())];
    let own = certs.read("node-1.crt");

    certs.replace("node-1.crt", certs.read("node-2.crt"));
    let said = wait_said(&flags, "node-1 cannot reload its certificates.", true).await;
    assert!(said.contains("The last error: ") && said.contains("node-1."), "{said}");
    certs.replace("node-1.crt", own);
    wait_said(&flags, "cannot reload", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_that_its_node_may_not_write_is_a_finding() {
    // In a user namespace without a mapping, even root has no privileges over files.
    let cluster = Cluster::new(1, &[]);
    let mut command = tokio::process::Command::new("unshare");
    command.args(["--user", env!("CARGO_BIN_EXE_bellwether"), "serve"]).envs(cluster.env_of(0));
    if !std::process::Command::new("unshare").args(["--user", "true"]).status().is_ok_and(|it| it.success()) {
        return skip("no user namespace");
    }
    let mut node = command.stderr(std::process::Stdio::null()).kill_on_drop(true).spawn().expect("it starts");
    cluster.send_until(0, Request::put("/key/a", "1"), 200).await;
    let set_mode =
        |mode| std::fs::set_permissions(cluster.data_dir(0), PermissionsExt::from_mode(mode)).expect("own");
    let flags = ["--endpoint", &cluster.url(0)];

    set_mode(0o500);
    let said = wait_said(&flags, "node-1 cannot write to its data directory.", true).await;
    assert!(said.contains("Permission denied"), "{said}");
    set_mode(0o700);
    wait_said(&flags, "data directory", false).await;
    let segment = cluster.data_dir(0).join("log/00000001.seg");
    std::fs::set_permissions(segment, PermissionsExt::from_mode(0o400)).expect("own");
    wait_said(&flags, "00000001.seg", true).await;
    node.kill().await.expect("it ran");
}
