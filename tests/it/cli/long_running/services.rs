//! The commands for services in production: `register`, holders of locks, followers of elections, and debouncing.

use rustix::process::Signal;
use serde_json::{Value as Json, json};

use super::{run, start};
use crate::security::users::{call, enable_auth};
use crate::support::child::{end, lines, next, signal};
use crate::support::{Cluster, Request, as_user};

#[tokio::test(flavor = "multi_thread")]
async fn a_registration_lives_as_long_as_its_command() {
    let cluster = Cluster::started(1, &[]).await;
    let script = "trap 'exit 9' TERM; echo runs; while :; do sleep 0.05; done";
    let mut service =
        start(&cluster, &["register", "web/a", "-s", "here", "--ttl=1h", "--", "sh", "-c", script]);
    let mut said = lines(&mut service);
    next(&mut said).await;
    cluster.get(0, "/key/web/a").await.expect_json(200, json!({"value": "here"}));

    cluster.delete(0, "/key/web/a").await.expect(200);
    cluster.ask_until(0, Request::get("/key/web/a"), 200).await;
    signal(&service, Signal::TERM);
    assert_eq!(end(&mut service).await.code(), Some(9));
    cluster.get(0, "/key/web/a").await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_sees_who_holds_a_lock_and_releases_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let audit = dir.path().join("audit.log");
    let cluster = Cluster::started(1, &[("AUDIT_LOG_FILE", audit.to_str().expect("text"))]).await;
    let script = "echo $BELLWETHER_FENCING_TOKEN; exec sleep 1000";
    let mut holder = start(&cluster, &["lock", "job", "--label", "night\x1bly", "--", "sh", "-c", script]);
    let token = next(&mut lines(&mut holder)).await;

    let (_, table) = run(&cluster, &["lock", "--list"]).await;
    let pid = holder.id().expect("it runs");
    assert!(table.contains(&format!("pid {pid} \"night")) && !table.contains('\x1b'), "{table}");
    let shown: Json =
        serde_json::from_str(&run(&cluster, &["lock", "job", "--show", "--json"]).await.1).expect("JSON");
    assert!(shown["holder"]["age"].is_u64() && shown["holder"]["host"].is_string(), "{shown}");

    assert_eq!(run(&cluster, &["lock", "job", "--release", "--token=999"]).await.0, Some(4));
    assert_eq!(run(&cluster, &["lock", "job", "--release", "--token", &token]).await.0, Some(0));
    assert_eq!(end(&mut holder).await.code(), Some(1));
    assert_eq!(run(&cluster, &["lock", "job", "--release"]).await.0, Some(3));
    cluster.stop(0).await;
    let audit = std::fs::read_to_string(audit).expect("an audit log");
    assert!(audit.lines().any(|line| line.contains("\"delete\"") && line.contains("locks/job/")), "{audit}");
}

#[tokio::test(flavor = "multi_thread")]
async fn anybody_can_follow_an_election() {
    let cluster = Cluster::started(1, &[]).await;
    let mut follower = start(&cluster, &["elect", "boss", "--watch"]);
    let mut said = lines(&mut follower);
    assert_eq!(next(&mut said).await, "nobody leads");
    assert_eq!(run(&cluster, &["elect", "boss", "--value=a", "--", "true"]).await.0, Some(0));
    assert!(next(&mut said).await.starts_with("a leads"));
    assert_eq!(next(&mut said).await, "nobody leads");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_changes_causes_one_reload() {
    let cluster = Cluster::started(1, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let template = dir.path().join("template");
    std::fs::write(&template, "{{ list('c/') | length }}\n").expect("written");
    cluster.put(0, "/key/c/0", "0").await.expect(200);

    let mut watch = start(&cluster, &["watch", "c/", "--initial", "--debounce=3s", "--", "grep", "-c", "."]);
    let mut render =
        start(&cluster, &["template", template.to_str().expect("text"), "--watch", "--debounce=3s"]);
    let (mut reloads, mut versions) = (lines(&mut watch), lines(&mut render));
    assert_eq!([next(&mut reloads).await, next(&mut versions).await], ["1", "1"]);
    for number in 1..=5 {
        cluster.put(0, &format!("/key/c/{number}"), "0").await.expect(200);
    }
    assert_eq!([next(&mut reloads).await, next(&mut versions).await], ["5", "6"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_follows_its_rotated_password_file() {
    let (cluster, dir) = (Cluster::started(1, &[]).await, tempfile::tempdir().expect("a directory"));
    enable_auth(&cluster, &[("app", "READWRITE", "a", "b")]).await;
    let file = dir.path().join("password");
    std::fs::write(&file, "app\n").expect("written");
    let _service = start(
        &cluster,
        &["register", "a", "1", "--user=app", "--password-file", file.to_str().expect("text")],
    );
    cluster.ask_until(0, as_user(Request::get("/key/a"), "root"), 200).await;

    call(&cluster, 0, "root", "auth/user/changepw", json!({"name": "app", "password": "new"}))
        .await
        .expect(200);
    std::fs::write(&file, "new\n").expect("written");
    cluster.ask(0, as_user(Request::delete("/key/a"), "root")).await.expect(200);
    cluster.ask_until(0, as_user(Request::get("/key/a"), "root"), 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_read_from_another_node_if_the_first_is_paused() {
    let cluster = Cluster::started(3, &[]).await;
    cluster.wait_leader().await;
    cluster.pause(0);
    cluster.wait_leader_among(&[1, 2]).await;
    for command in [["lock", "--list"], ["user", "list"]] {
        assert_eq!(run(&cluster, &command).await.0, Some(0), "{command:?}");
    }
}
