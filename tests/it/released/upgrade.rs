//! A cluster changes its version, one member after another, while clients write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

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

/// Waits until all running nodes use the newest format.
async fn uses_newest_format(cluster: &Cluster) {
    let expected = json!({"inUse": NEWEST, "readByAll": NEWEST, "newest": NEWEST, "rollbackPossible": false});
    for i in (0..cluster.len()).filter(|i| cluster.runs(*i)) {
        cluster
            .wait_status(i, |status| status["logFormat"] == expected && status["idempotencyKeys"] == true)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_an_old_format_has_nothing_to_finish() {
    let cluster = opened("deb0c8d").await;
    cluster.kill9(2);
    cluster.wait_leader().await;

    uses_newest_format(&cluster).await;
    run(&cluster, "incr needs-format-5");
    assert!(run(&cluster, "upgrade status").contains("reads format 7 is 0.10.0"));
    assert!(run(&cluster, "upgrade finish").contains("no rollback is possible"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_uses_the_newest_format_also_on_members_that_join() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_with(0, &cluster.env_alone(0)).await;
    uses_newest_format(&cluster).await;
    cluster.wait_leader().await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    uses_newest_format(&cluster).await;
}

/// The versions of all members, as the first one reports them.
async fn versions(cluster: &Cluster) -> Vec<String> {
    let members = cluster.get(0, "/v1/members").await.expect(200).json();
    let members = members["members"].as_array().cloned().unwrap_or_default();
    members.iter().map(|member| member["version"].as_str().unwrap_or_default().to_owned()).collect()
}

/// The program in a variable of `tests/deployment/upgrade`.
fn release(variable: &str) -> PathBuf {
    PathBuf::from(std::env::var_os(variable).expect("tests/deployment/upgrade sets it"))
}

/// Restarts each member in turn with this program, or else with the present one.
async fn roll(cluster: &Cluster, workload: &Workload, program: Option<&Path>) {
    for i in 0..3 {
        workload.wait_progress(50).await;
        cluster.stop(i).await;
        match program {
            Some(program) => cluster.start_version(i, program).await,
            None => cluster.start(i).await,
        };
        cluster.wait_leader().await;
    }
}

async fn started_with(program: &Path) -> Arc<Cluster> {
    let cluster = Arc::new(Cluster::new(3, &[]));
    for i in 0..3 {
        cluster.start_version(i, program).await;
    }
    cluster.wait_leader().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn a_cluster_is_upgraded_rolled_back_and_upgraded_again_under_load() {
    let (skipped, previous) = (release("TEST_SKIPPED_RELEASE"), release("TEST_PREVIOUS_RELEASE"));
    // A cluster that the older release has founded has an unfinished upgrade.
    for founder in [&previous, &skipped] {
        let cluster = started_with(founder).await;
        let workload = Workload::start(&cluster, Settings { seed: 7, clients: 6 });
        if *founder == skipped {
            roll(&cluster, &workload, Some(&previous)).await;
        }

        for program in [None, Some(&*previous), None] {
            roll(&cluster, &workload, program).await;
            write_as_usual(&cluster);
            run(&cluster, &format!("put large --string {}", "compressible".repeat(1000)));
        }
        workload.wait_progress(50).await;
        assert_eq!(versions(&cluster).await, [env!("CARGO_PKG_VERSION"); 3]);
        workload.finish().await;
        cluster.wait_equal_hashes().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn a_node_does_not_start_beside_members_of_a_skipped_release() {
    let skipped = release("TEST_SKIPPED_RELEASE");
    let cluster = started_with(&skipped).await;
    let workload = Workload::start(&cluster, Settings { seed: 7, clients: 6 });
    let is_refused = async |i: usize| {
        cluster.spawn(i);
        assert_eq!(cluster.wait_exit(i).await, Some(1));
        assert!(cluster.has_logged(i, "Upgrade node by node to 0.10.0 first"));
        workload.wait_progress(50).await;
    };

    for i in 0..3 {
        workload.wait_progress(50).await;
        cluster.stop(i).await;
        is_refused(i).await;
        cluster.start_version(i, &skipped).await;
        cluster.wait_leader().await;
    }

    // Nor does a node that has lost its disk.
    cluster.stop(2).await;
    cluster.wipe(2);
    is_refused(2).await;
    cluster.start_version(2, &skipped).await;
    workload.finish().await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn a_member_of_a_skipped_release_that_returns_is_the_one_to_go() {
    let skipped = release("TEST_SKIPPED_RELEASE");
    let cluster = started_with(&skipped).await;
    for i in 0..3 {
        cluster.stop(i).await;
    }
    join_all([0, 1].map(|i| cluster.start(i))).await;
    // Not even a missing leader makes an upgraded node give way.
    let leader = cluster.wait_leader().await;
    cluster.wait_status(1 - leader, |status| status["logFormat"]["inUse"] == 7).await;
    cluster.stop(leader).await;
    cluster.wait_status(1 - leader, |status| status["leaderId"].is_null()).await;

    cluster.spawn_version(2, &skipped, &cluster.env_of(2));
    assert_eq!(cluster.wait_exit(2).await, Some(1));
    assert!(cluster.has_logged(2, "start this node with a newer version"));
    join_all([leader, 2].map(|i| cluster.start(i))).await;
    write_as_usual(&cluster);
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn a_node_of_a_skipped_release_does_not_become_a_voter_of_an_idle_cluster() {
    let skipped = release("TEST_SKIPPED_RELEASE");
    for is_upgraded in [true, false] {
        let cluster = Cluster::new(2, &[]);
        let alone = cluster.env_alone(0);
        if is_upgraded {
            cluster.start_version_with(0, &skipped, &alone).await;
            cluster.wait_leader().await;
            cluster.stop(0).await;
        }
        cluster.start_with(0, &alone).await;
        cluster.wait_status(0, |status| status["logFormat"]["inUse"] == 7).await;

        cluster.spawn_version(1, &skipped, &cluster.env_to_join(1, 0));
        assert_eq!(cluster.wait_exit(1).await, Some(1));
        assert!(!cluster.has_logged(0, "is a voter now"));
        cluster.put(0, "/key/a", "1").await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an earlier release: .ci/full upgrade"]
async fn authors_stay_true_across_an_upgrade_a_rollback_and_a_second_upgrade() {
    let before = release("TEST_PREVIOUS_RELEASE");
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

    let mut authors = Vec::new();
    for is_upgrade in [true, false, true] {
        for i in 0..3 {
            cluster.term(i);
            cluster.wait_exit(i).await;
            if is_upgrade {
                cluster.start(i).await
            } else {
                cluster.start_version(i, &before).await
            };
            authors.push((write("alice").await, "alice"));
            expect_equal_hashes().await;
        }
    }
    authors.push((write("root").await, "root"));
    expect_equal_hashes().await;

    for i in 0..3 {
        let history = ask_until_done(i, "root", Request::get("/v1/history/a?consistency=linearizable")).await;
        let versions = history["versions"].as_array().expect("versions");
        let named =
            versions.iter().rev().filter_map(|it| Some((it["revision"].clone(), it["user"].as_str()?)));
        assert_eq!(Vec::from_iter(named), authors);
    }
}
