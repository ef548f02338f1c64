//! Procedures that make two clusters of one: restores, emptied directories and settings that are filled in late.
//! `disk_rollback` has those that fork the history of one cluster.

use std::path::{Path, PathBuf};

use bellwether_client::{Error, ReadOptions, Value, WriteOptions};
use serde_json::json;

use crate::support::advice::{findings, paste, wait_choice, wait_one_cluster, wait_unready};
use crate::support::{Cluster, Request, WAIT_TIMEOUT, bellwether, client, eventually, output_text, run_ok};

const ALL: &[usize] = &[0, 1, 2];
const IN_CONFLICT: &str = "the nodes belong to different clusters";

async fn put(cluster: &Cluster, i: usize, key: &str, value: &str) {
    cluster
        .send_until(i, Request::put(format!("/key/{key}?forward=true"), json!(value).to_string()), 200)
        .await;
}

async fn expect_everywhere(cluster: &Cluster, key: &str, value: &str) {
    for i in ALL.iter().copied() {
        let read =
            cluster.ask_until(i, Request::get(format!("/key/{key}?consistency=linearizable")), 200).await;
        assert_eq!(read.json()["value"], value, "{key} on {}", cluster.name(i));
    }
}

fn save(cluster: &Cluster, name: &str) -> PathBuf {
    let file = cluster.data_dir(0).with_file_name(name);
    run_ok(&["snapshot", "save", file.to_str().expect("utf-8"), "--endpoint", &cluster.url(0)]);
    file
}

fn restore(cluster: &Cluster, i: usize, backup: &Path) {
    cluster.kill9(i);
    cluster.wipe(i);
    let dir = format!("--data-dir={}", cluster.data_dir(i).display());
    let (name, port) = (format!("--node-id={}", cluster.name(i)), format!("--port={}", cluster.port(i)));
    run_ok(&["snapshot", "restore", backup.to_str().expect("utf-8"), &dir, &name, &port]);
}

/// A cluster whose first node has no `PEERS`.
async fn grown() -> Cluster {
    let cluster = Cluster::new(3, &[]);
    cluster.start_alone(0).await;
    for i in [1, 2] {
        cluster.start_with(i, &cluster.env_to_join(i, 0)).await;
    }
    wait_one_cluster(&cluster, ALL).await;
    cluster
}

/// The subdirectories with the data of former members.
fn set_aside(cluster: &Cluster, i: usize) -> Vec<PathBuf> {
    let entries = cluster.data_dir(i).read_dir().expect("a directory").flatten().map(|entry| entry.path());
    entries.filter(|path| path.join("identity").exists()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_backup_on_every_machine_makes_one_cluster() {
    let cluster = Cluster::started(3, &[]).await;
    put(&cluster, 0, "color", "red").await;
    let backup = save(&cluster, "backup.db");

    for starts_at_once in [true, false] {
        ALL.iter().for_each(|i| restore(&cluster, *i, &backup));
        for i in ALL.iter().copied() {
            cluster.spawn(i);
            if !starts_at_once {
                put(&cluster, i, &format!("on-{i}"), "yes").await;
            }
        }
        wait_one_cluster(&cluster, ALL).await;
        expect_everywhere(&cluster, "color", "red").await;
    }
    for i in ALL {
        expect_everywhere(&cluster, &format!("on-{i}"), "yes").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn different_backups_wait_for_a_choice() {
    let cluster = Cluster::started(3, &[]).await;
    let mut backups = Vec::new();
    for color in ["red", "green", "blue"] {
        put(&cluster, 0, "color", color).await;
        backups.push(save(&cluster, color));
    }
    ALL.iter().for_each(|i| restore(&cluster, *i, &backups[*i]));
    for i in ALL.iter().copied() {
        cluster.start(i).await;
        cluster.wait_text(i, "/readyz", if i == 0 { "ok" } else { IN_CONFLICT }).await;
    }

    let refused = cluster.put(1, "/key/color?forward=true", "1").await.expect(503).json();
    assert_eq!(refused["outcome"], "not_applied");
    cluster.get(1, "/key/color").await.expect(503);
    cluster.get(1, "/key/color?consistency=stale").await.expect_json(200, json!({"value": "green"}));
    let metrics = cluster.get(1, "/metrics").await.text();
    assert!(metrics.contains(r#"bellwether_conflict_keys{nodes="node-1"} 1"#), "{metrics}");

    let choice = wait_choice(&cluster, "node-3", 3).await;
    let status = bellwether(&["status", "--endpoint", &cluster.urls().join(",")]);
    assert_eq!(status.status.code(), Some(1));
    assert!(
        output_text(&status).contains("resolve --keep node-3")
            && output_text(&status).contains("no write since"),
        "{status:?}"
    );

    assert!(
        !output_text(&status).contains("newest write") && !output_text(&status).contains("u001b"),
        "{status:?}"
    );

    paste(&choice).expect("resolved");
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "color", "blue").await;
    assert!(paste(&choice).is_err_and(|why| why.contains("no node reports a conflict")), "the second time");

    let [aside] = &set_aside(&cluster, 1)[..] else { panic!("the data of node-2 is not kept") };
    let rescued = cluster.data_dir(1).with_file_name("rescued.db").display().to_string();
    run_ok(&["snapshot", "save", &rescued, "--data-dir", aside.to_str().expect("utf-8")]);
    assert!(run_ok(&["snapshot", "status", &rescued]).contains("1 keys"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_have_started_once_without_peers_become_one_cluster() {
    let cluster = Cluster::new(3, &[]);
    for i in ALL.iter().copied() {
        cluster.start_alone(i).await;
        cluster.wait_leader_among(&[i]).await;
        if i == 1 {
            put(&cluster, i, "early", "yes").await;
        }
        cluster.stop(i).await;
    }
    ALL.iter().for_each(|i| cluster.spawn(*i));
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "early", "yes").await;
    assert_eq!(set_aside(&cluster, 0), Vec::<PathBuf>::new(), "there was nothing to keep");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_rejoins_the_cluster_that_calls_it() {
    let cluster = grown().await;
    put(&cluster, 0, "name", "Alice").await;

    // The second time, it has bootstrapped a cluster before anybody calls.
    for others_run in [true, false] {
        ALL.iter().filter(|i| **i == 0 || !others_run).for_each(|i| cluster.kill9(*i));
        cluster.wipe(0);
        cluster.spawn_with(0, &cluster.env_alone(0));
        if !others_run {
            cluster.wait_leader_among(&[0]).await;
            [1, 2].into_iter().for_each(|i| cluster.spawn_with(i, &cluster.env_to_join(i, 0)));
        }
        wait_one_cluster(&cluster, ALL).await;
        expect_everywhere(&cluster, "name", "Alice").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stray_cluster_with_writes_gives_way_to_the_quorum() {
    let cluster = grown().await;
    put(&cluster, 0, "name", "Alice").await;
    ALL.iter().for_each(|i| cluster.kill9(*i));
    cluster.wipe(0);
    cluster.start_alone(0).await;
    put(&cluster, 0, "name", "Bob").await;

    [1, 2].into_iter().for_each(|i| cluster.spawn_with(i, &cluster.env_to_join(i, 0)));
    put(&cluster, 1, "later", "yes").await;
    cluster.put(0, "/key/name", "1").await.expect(503);

    // It remembers that without them.
    ALL.iter().for_each(|i| cluster.kill9(*i));
    cluster.start_with(0, &cluster.env_alone(0)).await;
    wait_unready(&cluster, 0, "not answering").await;

    [1, 2].into_iter().for_each(|i| cluster.spawn_with(i, &cluster.env_to_join(i, 0)));
    cluster.wait_leader_among(&[1, 2]).await;
    paste(&wait_choice(&cluster, "node-2 and node-3", 2).await).expect("resolved");
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "name", "Alice").await;
}

/// node-1 serves a restored backup, and the other two are held with their old data.
async fn old_nodes_beside_a_restored_one() -> Cluster {
    let cluster = Cluster::started(3, &[]).await;
    put(&cluster, 0, "config", "good").await;
    let backup = save(&cluster, "backup.db");
    put(&cluster, 0, "config", "bad").await;
    ALL.iter().for_each(|i| cluster.kill9(*i));
    restore(&cluster, 0, &backup);
    cluster.start_alone(0).await;
    put(&cluster, 0, "after", "yes").await;

    for i in [1, 2] {
        cluster.start(i).await;
        wait_unready(&cluster, i, IN_CONFLICT).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_cluster_does_not_revive_beside_a_restored_one() {
    let cluster = old_nodes_beside_a_restored_one().await;
    put(&cluster, 0, "meanwhile", "yes").await;

    // Not even while the restored node is down, and after a restart of their own.
    ALL.iter().for_each(|i| cluster.kill9(*i));
    for i in [1, 2] {
        cluster.start(i).await;
    }
    cluster.wait_status(1, |status| status["leaderId"].is_string()).await;
    cluster.put(1, "/key/config?forward=true", "1").await.expect(503);

    cluster.start_with(0, &cluster.env_alone(0)).await;
    paste(&wait_choice(&cluster, "node-1", 2).await).expect("resolved");
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "config", "good").await;
    expect_everywhere(&cluster, "meanwhile", "yes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_choice_counts_before_the_node_has_noticed_that_the_winner_is_back() {
    let cluster = old_nodes_beside_a_restored_one().await;
    ALL.iter().for_each(|i| cluster.kill9(*i));
    for i in [1, 2] {
        cluster.start(i).await;
        wait_unready(&cluster, i, "not answering").await;
    }

    cluster.start_with(0, &cluster.env_alone(0)).await;
    cluster.wait_status(0, |status| status["leaderId"].is_string()).await;
    for i in [1, 2] {
        cluster.post(i, "/v1/resolve?keep=node-1", "").await.expect(200);
    }
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "after", "yes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_join_the_restored_one_that_they_have_in_their_peers() {
    let cluster = Cluster::started(3, &[]).await;
    put(&cluster, 0, "color", "red").await;
    let backup = save(&cluster, "backup.db");
    ALL.iter().for_each(|i| cluster.kill9(*i));
    restore(&cluster, 0, &backup);
    cluster.start(0).await;
    cluster.wait_text(0, "/readyz", "ok, but it serves alone").await;

    for command in [&["status", "--ready"][..], &["doctor"]] {
        let output = bellwether(&[command, &["--endpoint", &cluster.urls().join(",")]].concat());
        assert!(!output.status.success() && output_text(&output).contains("serves alone"), "{output:?}");
    }

    for i in [1, 2] {
        cluster.wipe(i);
        cluster.spawn(i);
    }
    wait_one_cluster(&cluster, ALL).await;
    expect_everywhere(&cluster, "color", "red").await;
    run_ok(&["status", "--ready", "--endpoint", &cluster.urls().join(",")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_node_does_not_stand_beside_a_restored_one_that_was_to_join_it() {
    let cluster = grown().await;
    put(&cluster, 0, "color", "red").await;
    let backup = save(&cluster, "backup.db");

    for has_backup in [true, false] {
        ALL.iter().for_each(|i| cluster.kill9(*i));
        restore(&cluster, 1, &backup);
        cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
        put(&cluster, 1, "later", "yes").await;

        if has_backup {
            restore(&cluster, 0, &backup)
        } else {
            cluster.wipe(0)
        }
        cluster.start_with(0, &cluster.env_alone(0)).await;
        if !has_backup {
            wait_unready(&cluster, 0, "node-2").await;
            cluster.kill9(0);
            cluster.start_with(0, &cluster.env_to_join(0, 1)).await;
        }
        wait_one_cluster(&cluster, &[0, 1]).await;
        cluster.ask_until(0, Request::get("/key/later?consistency=linearizable"), 200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_emptied_first_node_with_another_name_does_not_serve() {
    let cluster = grown().await;
    put(&cluster, 0, "name", "Alice").await;
    cluster.kill9(0);
    cluster.wipe(0);
    let mut renamed = cluster.env_alone(0);
    renamed.push(("NODE_ID".to_owned(), "new-container".to_owned()));
    cluster.start_with(0, &renamed).await;

    wait_unready(&cluster, 0, "node-2").await;
    put(&cluster, 1, "name", "Bob").await;
    cluster.put(0, "/key/name", "1").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_and_name_of_a_dead_member_stop_no_separate_cluster() {
    let (old, new) = (Cluster::started(3, &[]).await, Cluster::new(3, &[]));
    put(&old, 0, "owner", "old").await;
    old.kill9(2);
    new.start_alone(0).await;
    new.start_with(1, &new.env_to_join(1, 0)).await;
    put(&new, 0, "owner", "new").await;

    // It joins the new cluster before the old one can claim it.
    [0, 1].into_iter().for_each(|i| old.pause(i));
    let mut env = new.env_to_join(2, 0);
    env.push(("PORT".to_owned(), old.port(2).to_string()));
    new.spawn_with(2, &env);
    new.wait_status(0, |status| status["members"].as_array().is_some_and(|all| all.len() == 3)).await;
    old.ask_until(2, Request::get("/key/owner?consistency=linearizable"), 200).await;
    [0, 1].into_iter().for_each(|i| old.resume(i));

    eventually(WAIT_TIMEOUT, || async {
        let output = output_text(&bellwether(&["doctor", "--endpoint", &old.url(0)]));
        let is_named = output.contains("bellwether member remove") && !output.contains(" resolve ");
        if is_named { Ok(()) } else { Err(output) }
    })
    .await;
    put(&old, 0, "still", "here").await;
    put(&old, 2, "still", "here").await;
    old.get(2, "/key/owner").await.expect_json(200, json!({"value": "new"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_opposite_choices_only_the_first_counts() {
    let cluster = Cluster::started(2, &[]).await;
    let mut backups = Vec::new();
    for color in ["red", "green"] {
        put(&cluster, 0, "color", color).await;
        backups.push(save(&cluster, color));
    }
    [0, 1].into_iter().for_each(|i| restore(&cluster, i, &backups[i]));
    [0, 1].into_iter().for_each(|i| cluster.spawn(i));
    wait_choice(&cluster, "node-1", 2).await;
    for i in [0, 1] {
        cluster.wait_text(i, "/metrics", "bellwether_conflict_keys{").await;
    }

    cluster.post(1, "/v1/resolve?keep=node-1", "").await.expect(200);
    cluster.post(0, "/v1/resolve?keep=node-2", "").await.expect(400);
    wait_one_cluster(&cluster, &[0, 1]).await;
    cluster.get(1, "/key/color?consistency=linearizable").await.expect_json(200, json!({"value": "red"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_refuse_the_endpoints_of_two_clusters() {
    let (one, other) = (Cluster::started(1, &[]).await, Cluster::started(1, &[]).await);
    let both = format!("{},{}", one.url(0), other.url(0));
    for command in
        [&["put", "a", "1"][..], &["get", "a"], &["ls"], &["member", "list"], &["status"], &["doctor"]]
    {
        let output = bellwether(&[command, &["--endpoint", &both]].concat());
        assert!(
            !output.status.success() && output_text(&output).contains("different clusters"),
            "{command:?}: {output:?}"
        );
    }
    for cluster in [&one, &other] {
        cluster.get(0, "/key/a").await.expect(404);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_stays_with_its_cluster_until_that_is_replaced() {
    let cluster = Cluster::started(3, &[]).await;
    let client = client(&cluster);
    let write = async || client.put("a", Value::string("1"), &WriteOptions::default()).await;
    let read = async || client.get("a", &ReadOptions::default()).await;
    write().await.expect("written");
    cluster.wait_equal_hashes().await;

    // With another name and a past of its own, the node ignores the cluster that calls it.
    ALL.iter().for_each(|i| cluster.kill9(*i));
    cluster.wipe(0);
    let mut stranger = cluster.env_alone(0);
    stranger.push(("NODE_ID".to_owned(), "stranger".to_owned()));
    cluster.start_with(0, &stranger).await;
    put(&cluster, 0, "own", "1").await;
    cluster.stop(0).await;
    cluster.start_with(0, &stranger).await;
    [1, 2].into_iter().for_each(|i| cluster.spawn(i));
    put(&cluster, 1, "back", "1").await;
    cluster.wait_text(0, "/readyz", "ok").await;
    assert!(read().await.expect("read").is_some());
    write().await.expect("written");
    cluster.get(0, "/key/a").await.expect(404);

    [1, 2].into_iter().for_each(|i| cluster.kill9(i));
    assert!(matches!(read().await, Err(Error::Unreachable { .. })));

    ALL.iter().for_each(|i| {
        cluster.kill9(*i);
        cluster.wipe(*i);
    });
    cluster.start_all().await;
    cluster.wait_leader().await;
    assert!(read().await.expect("read").is_none());
    write().await.expect("written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_replica_is_healthy() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_alone(0).await;
    cluster
        .ask_until(0, Request::post(format!("/v1/members?learner=true&url={}", cluster.url(1)), ""), 200)
        .await;
    cluster.start_with(1, &cluster.env_to_join(1, 0)).await;
    wait_one_cluster(&cluster, &[0, 1]).await;

    assert!(run_ok(&["status", "--ready", "--endpoint", &cluster.url(0)]).contains("yes, as a read replica"));
    assert!(cluster.get(1, "/metrics").await.text().contains("bellwether_ready 1"));
    assert!(findings(&cluster).iter().all(|finding| finding["cause"] != "not-ready"));
    cluster.get(1, "/readyz").await.expect(503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_name_keeps_the_one_in_its_directory() {
    let cluster = Cluster::new(2, &[]);
    cluster.start_alone(0).await;
    let mut env = cluster.env_to_join(1, 0);
    env.push(("NODE_ID".to_owned(), "old-host-4000".to_owned()));
    cluster.start_with(1, &env).await;
    wait_one_cluster(&cluster, &[0, 1]).await;

    cluster.stop(1).await;
    env.retain(|(name, _)| name != "NODE_ID");
    cluster.start_with(1, &env).await;
    wait_one_cluster(&cluster, &[0, 1]).await;
    assert_eq!(cluster.status(1).await.expect("a status")["nodeId"], "old-host-4000");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_setting_without_its_prefix_is_named() {
    const WARNING: &str = "JOIN has no effect: the setting is called BELLWETHER_JOIN";
    let cluster = Cluster::new(1, &[]);
    let command = || {
        let mut command = crate::support::bare_command();
        command.env("JOIN", "http://127.0.0.1:1").env("PORT", cluster.port(0).to_string());
        command.env("DATA_DIR", cluster.data_dir(0)).arg("serve");
        command
    };
    assert!(output_text(&command().arg("--check").output().expect("it runs")).contains(WARNING));

    let log = cluster.log_path("unprefixed");
    let _node = crate::support::Process::spawn(command(), &log).expect("it starts");
    eventually(WAIT_TIMEOUT, || async {
        let findings = findings(&cluster);
        let is_named = findings.iter().any(|finding| finding["title"] == "node-1 ignores JOIN.");
        if is_named { Ok(()) } else { Err(format!("{findings:?}")) }
    })
    .await;
    assert!(std::fs::read_to_string(log).expect("a log").contains(WARNING));
}
