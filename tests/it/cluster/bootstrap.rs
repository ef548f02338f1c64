//! First starts, returns with an empty disk, and mistakes that must be refused.

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::support::{Certs, Cluster, Process, Request, WAIT_TIMEOUT, copy_dir, eventually};

type Env = Vec<(String, String)>;

fn set(env: &mut Env, name: &str, value: String) {
    env.retain(|(known, _)| known != name);
    env.push((name.to_owned(), value));
}

/// Starts one more process, waits until it gives up, and returns its log, which has the reason.
async fn refused(cluster: &Cluster, label: &str, env: &Env) -> String {
    let mut process = Process::start(env, &cluster.log_path(label));
    let status = process.wait(WAIT_TIMEOUT).await;
    let log = process.tail();
    assert_ne!(status.code(), Some(0), "{label} must be refused:\n{log}");
    assert!(status.code().is_some(), "{label} says why instead of dying of a signal:\n{log}");
    log
}

async fn member_id(cluster: &Cluster, i: usize) -> Value {
    cluster.status(i).await.expect("a running node answers")["memberId"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_start_order() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let cluster = Cluster::new(3, &[]);
        for i in order {
            cluster.start(i).await;
        }
        let leader = cluster.wait_leader().await;
        cluster.put(leader, "/key/order", "1").await.expect(200);
        let mut ids = Vec::new();
        for i in 0..3 {
            ids.push(cluster.status(i).await.expect("answers")["clusterId"].clone());
        }
        assert!(ids.iter().all(|id| *id == ids[0] && !id.is_null()), "{order:?}: {ids:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_leads_at_once() {
    let cluster = Cluster::started(1, &[]).await;
    cluster.put(0, "/key/alone", "1").await.expect(200);
    cluster.get(0, "/key/alone?consistency=linearizable").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_nodes_name_the_missing_initial_member() {
    let cluster = Cluster::new(3, &[]);
    cluster.start(0).await;
    cluster.start(1).await;
    for i in [0, 1] {
        eventually(WAIT_TIMEOUT, || async {
            let ready = cluster.get(i, "/readyz").await;
            let late = cluster.port(2).to_string();
            let names_it = ready.status == 503 && ready.text().contains(&late);
            if names_it { Ok(()) } else { Err(ready.text()) }
        })
        .await;
        cluster.put(i, "/key/early", "1").await.expect(503);
    }
    cluster.start(2).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/now", "1").await.expect(200);
}

async fn comes_back_wiped(leader_is_wiped: bool) {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    for i in 0..20 {
        cluster.put(leader, &format!("/key/w{i}"), "1").await.expect(200);
    }
    let wiped = if leader_is_wiped { leader } else { (leader + 1) % 3 };
    let former = member_id(&cluster, wiped).await;
    cluster.kill9(wiped);
    cluster.wipe(wiped);
    cluster.start(wiped).await;
    let leader = cluster.wait_leader().await;
    assert_ne!(member_id(&cluster, wiped).await, former, "an empty disk is another member");
    let voters = eventually(WAIT_TIMEOUT, || async {
        let status = cluster.status(leader).await?;
        let members = status["members"].as_array().cloned().unwrap_or_default();
        let voters = members.iter().filter(|m| m["voter"] == true).count();
        if members.len() == 3 && voters == 3 { Ok(members) } else { Err(status.to_string()) }
    })
    .await;
    assert!(voters.iter().all(|m| m["id"] != former), "the former self is gone: {voters:?}");
    cluster.wait_equal_hashes().await;
    // The node votes again: together with only one other node, it is a majority.
    cluster.kill9((wiped + 1) % 3);
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/after", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_follower_comes_back_as_another_member() {
    comes_back_wiped(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_leader_comes_back_as_another_member() {
    comes_back_wiped(true).await;
}

/// The counter-test is [`comes_back_wiped`]: if only one disk is lost, the other nodes let the node in again.
#[tokio::test(flavor = "multi_thread")]
async fn with_two_of_three_disks_lost_no_new_cluster_is_bootstrapped() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/kept?ack=all", "1").await.expect(200);
    // The nodes stop gracefully, so the last write is in the database of the remaining disk.
    for i in 0..3 {
        cluster.term(i);
        cluster.wait_exit(i).await;
    }
    (1..3).for_each(|i| cluster.wipe(i));
    (0..3).for_each(|i| cluster.spawn(i));
    // The nodes without data know that they cannot join, and say what an operator can do.
    for newcomer in 1..3 {
        eventually(WAIT_TIMEOUT, || async {
            let ready = cluster.send(newcomer, Request::get("/readyz")).await.map_err(|e| e.to_string())?;
            let explained = ready.status == 503 && ready.text().contains("no majority remembers");
            if explained { Ok(()) } else { Err(ready.text()) }
        })
        .await;
    }
    for i in 0..3 {
        cluster.put(i, "/key/new", "1").await.expect(503);
        assert_ne!(cluster.status(i).await.expect("it answers")["role"], "leader", "{}", cluster.name(i));
    }
    // The remaining data can still be read.
    let read = cluster.get(0, "/key/kept?consistency=stale").await;
    read.expect_json(200, serde_json::json!({"value": 1}));
}

#[tokio::test(flavor = "multi_thread")]
async fn impostors_are_refused() {
    let cluster = Cluster::started(3, &[]).await;
    let spare = Cluster::new(1, &[]);

    // A second process with the name of a running node, on another port and with an empty directory.
    let mut env = cluster.env_of(1);
    set(&mut env, "PORT", spare.port(0).to_string());
    set(&mut env, "DATA_DIR", spare.data_dir(0).display().to_string());
    let log = refused(&cluster, "second-node-2", &env).await;
    assert!(log.contains("node-2"), "names the name:\n{log}");

    // Two processes with the same directory.
    let mut env = cluster.env_of(1);
    set(&mut env, "PORT", spare.port(0).to_string());
    let log = refused(&cluster, "same-directory", &env).await;
    assert!(log.contains("use"), "says that the directory is in use:\n{log}");

    // A copied directory, while the original node runs.
    let copy = cluster.data_dir(1).with_extension("copy");
    copy_dir(&cluster.data_dir(1), &copy);
    set(&mut env, "DATA_DIR", copy.display().to_string());
    let log = refused(&cluster, "copied-directory", &env).await;
    assert!(log.to_lowercase().contains("cop"), "says that it is a copy:\n{log}");

    // A port that another node uses.
    let mut env = cluster.env_of(1);
    set(&mut env, "DATA_DIR", spare.data_dir(0).display().to_string());
    let log = refused(&cluster, "taken-port", &env).await;
    assert!(log.contains(&cluster.port(1).to_string()), "names the port:\n{log}");

    // None of these mistakes disturbed the cluster.
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/undisturbed", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_another_node_or_cluster_is_refused() {
    let cluster = Cluster::started(3, &[]).await;
    let other = Cluster::started(1, &[]).await;
    cluster.kill9(1);

    let mut env = cluster.env_of(1);
    set(&mut env, "NODE_ID", "node-9".to_owned());
    let log = refused(&cluster, "renamed", &env).await;
    assert!(log.contains("node-2") && log.contains("node-9"), "names both:\n{log}");

    other.put(0, "/key/theirs", "1").await.expect(200);
    other.kill9(0);
    let mut env = cluster.env_of(1);
    set(&mut env, "NODE_ID", other.name(0).to_owned());
    set(&mut env, "DATA_DIR", other.data_dir(0).display().to_string());
    cluster.start_with(1, &env).await;
    cluster.wait_text(1, "/readyz", "the nodes belong to different clusters").await;

    cluster.start(1).await;
    let leader = cluster.wait_leader().await;
    cluster.put(leader, "/key/undisturbed", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_initial_clusters_are_explained() {
    let cluster = Cluster::new(3, &[]);
    let mut env = cluster.env_of(0);
    set(&mut env, "PEERS", cluster.url(1));
    cluster.start_with(0, &env).await;
    let mut env = cluster.env_of(1);
    set(&mut env, "PEERS", format!("{},{}", cluster.url(0), cluster.url(2)));
    // The nodes may refuse to run, or run and say what is wrong.
    let _second = Process::start(&env, &cluster.log_path(cluster.name(1)));
    let _third = Process::start(&cluster.env_of(2), &cluster.log_path(cluster.name(2)));
    eventually(WAIT_TIMEOUT, || async {
        let said = cluster.logs().concat();
        if said.contains("PEERS") { Ok(()) } else { Err(said) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_different_secrets_say_so() {
    const REFUSED: &str = "refuses this node: the other node has a different cluster secret";
    let cluster = Cluster::new(3, &[]);
    let with_secret = |mut env: Env, secret: &str| {
        let file = cluster.data_dir(0).with_file_name(secret);
        std::fs::write(&file, format!("{secret} of sixteen bytes")).expect("written");
        set(&mut env, "CLUSTER_SECRET_FILE", file.display().to_string());
        env
    };
    // Two nodes that could bootstrap a cluster.
    let pair = |i: usize| {
        let mut env = cluster.env_of(i);
        set(&mut env, "PEERS", cluster.url(1 - i));
        env
    };
    for (i, secret) in [(0, "ours"), (1, "theirs")] {
        cluster.start_with(i, &with_secret(pair(i), secret)).await;
    }
    for i in 0..2 {
        cluster.wait_logged(i, REFUSED).await;
        eventually(WAIT_TIMEOUT, || async {
            let ready = cluster.get(i, "/readyz").await.expect(503).text();
            if ready.contains(REFUSED) { Ok(()) } else { Err(ready) }
        })
        .await;
    }
    // With the same secret they bootstrap it. A new node and a member that returns have another one.
    cluster.kill9(1);
    cluster.start_with(1, &with_secret(pair(1), "ours")).await;
    cluster.ask_until(0, Request::get("/readyz"), 200).await;
    cluster.start_with(2, &with_secret(cluster.env_to_join(2, 0), "theirs")).await;
    cluster.wait_logged(2, REFUSED).await;
    cluster.kill9(1);
    std::fs::remove_file(cluster.log_path(cluster.name(1))).expect("it was there");
    cluster.start_with(1, &with_secret(pair(1), "theirs")).await;
    cluster.wait_logged(1, REFUSED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_tls_and_one_with_tls_say_so() {
    let (cluster, certs) = (Cluster::new(2, &[]), Certs::make());
    cluster.start(0).await;
    let mut env = cluster.env_of(1);
    env.extend(certs.env_of(cluster.name(1)));
    set(&mut env, "PEERS", cluster.url(0).replace("http:", "https:"));
    cluster.start_with(1, &env).await;
    cluster.wait_logged(0, "uses TLS, and this node does not").await;
    cluster.wait_logged(1, "does not use TLS, and this node does").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_certificates_of_two_cas_say_so() {
    let (cluster, cas) = (Cluster::new(2, &[]), [Certs::make(), Certs::make()]);
    for (i, certs) in cas.iter().enumerate() {
        let mut env = cluster.env_of(i);
        env.extend(certs.env_of(cluster.name(i)));
        set(&mut env, "PEERS", cluster.url(1 - i).replace("http:", "https:"));
        cluster.start_with(i, &env).await;
    }
    for i in 0..2 {
        cluster.wait_logged(i, "use certificates of the same CA on every node").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_url_that_leads_to_another_program_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let other = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            // The node may hang up at any time.
            let _ = stream.read(&mut [0; 1024]).await;
            let _ = stream.write_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n").await;
        }
    });
    let cluster = Cluster::new(1, &[("PEERS", &url)]);
    cluster.start(0).await;
    cluster.wait_logged(0, &format!("{url} is another program")).await;
    cluster.wait_logged(0, "404 Not Found").await;
    other.abort();
}
