//! Members that have neither a secret nor a certificate. `api/hostile/peers.rs` makes each of their calls.

use serde_json::json;

use super::users::{call, enable_auth};
use crate::support::{
    Cluster, NO_SECRET, Request, WAIT_TIMEOUT, as_user, bare_command, eventually, free_ports, output_text,
    run_ok,
};

const ADVICE: &str = "Copy one secret to all nodes";

fn with(mut env: Vec<(String, String)>, more: &[(&str, &str)]) -> Vec<(String, String)> {
    env.extend(more.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    env
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_with_authentication_accepts_no_member() {
    let cluster = Cluster::new(2, &[NO_SECRET]);
    cluster.start_alone(0).await;
    cluster.ask_until(0, Request::get("/readyz"), 200).await;
    enable_auth(&cluster, &[]).await;

    cluster.spawn_with(1, &cluster.env_to_join(1, 0));
    cluster.wait_logged(1, ADVICE).await;
    let add = Request::post(format!("/v1/members?url={}", cluster.url(1)), "");
    assert!(cluster.ask(0, as_user(add, "root")).await.expect(400).text().contains(ADVICE));

    // It still starts, also at another address, and is still alone.
    cluster.kill9(1);
    cluster.stop(0).await;
    cluster.move_to_another_port(0);
    cluster.start_with(0, &cluster.env_alone(0)).await;
    let members = cluster.ask_until(0, as_user(Request::get("/v1/members"), "root"), 200).await.json();
    assert_eq!(members["members"].as_array().map(Vec::len), Some(1), "{members}");
    eventually(WAIT_TIMEOUT, || async {
        let status = cluster.ask(0, as_user(Request::get("/status"), "root")).await.json();
        if status["leaderUrl"] == cluster.url(0) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_does_not_turn_authentication_on() {
    let cluster = Cluster::started(3, &[NO_SECRET]).await;
    call(&cluster, 0, "", "auth/user/add", json!({"name": "root", "password": "root"})).await.expect(200);
    call(&cluster, 0, "", "auth/user/grant", json!({"user": "root", "role": "root"})).await.expect(200);

    for node in 0..3 {
        assert!(call(&cluster, node, "", "auth/enable", json!({})).await.expect(400).text().contains(ADVICE));
    }
    cluster.put(0, "/key/a?forward=true", "1").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_cluster_with_authentication_starts_only_with_the_secret() {
    let cluster = Cluster::started(3, &[]).await;
    enable_auth(&cluster, &[]).await;
    for node in 0..3 {
        cluster.ask_until(node, Request::get("/key/a"), 401).await;
    }
    // After a crash, only the log knows that authentication is on.
    cluster.kill9(0);
    cluster.stop(1).await;
    cluster.kill9(2);

    let data = cluster.data_dir(1);
    let check = bare_command()
        .args(["serve", "--check", "--port=0", "--data-dir"])
        .arg(data)
        .output()
        .expect("it runs");
    assert!(!check.status.success() && output_text(&check).contains(ADVICE), "{check:?}");
    for node in 0..3 {
        cluster.spawn_with(node, &with(cluster.env_of(node), &[NO_SECRET]));
    }
    for node in 0..3 {
        assert_eq!(cluster.wait_exit(node).await, Some(1));
        assert!(cluster.has_logged(node, "restart them together"), "{}", cluster.log(node));
    }

    cluster.start_all().await;
    cluster.ask_until(0, as_user(Request::get("/key/a?consistency=linearizable"), "root"), 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn at_a_port_for_members_a_node_joins_only_after_it_was_added() {
    let cluster = Cluster::new(2, &[NO_SECRET]);
    let urls = Vec::from_iter(free_ports(2).into_iter().map(|port| format!("http://127.0.0.1:{port}")));
    let own_port = |env, node: usize| {
        with(env, &[("LISTEN_CLIENT_URLS", &urls[node]), ("ADVERTISE_CLIENT_URLS", &urls[node])])
    };
    cluster.spawn_with(0, &own_port(cluster.env_alone(0), 0));
    cluster.spawn_with(1, &own_port(cluster.env_to_join(1, 0), 1));

    cluster.wait_logged(1, &format!("bellwether member add {}", cluster.url(1))).await;
    assert_eq!(run_ok(&["member", "list", "--output=jsonl", "--endpoint", &urls[0]]).lines().count(), 1);

    run_ok(&["member", "add", &cluster.url(1), "--endpoint", &urls[0]]);
    cluster.ask_until(1, Request::get("/readyz"), 200).await;
}
