//! The audit log of real nodes: its records, its rotation, and a full disk.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::security::users::{base64, call, enable_auth, log_in};
use crate::support::{
    Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Lab, Raw, Request, WAIT_TIMEOUT, as_user, eventually, slow,
};

/// The file of an audit log, in a directory of its own.
struct Audit {
    path: PathBuf,
    _dir: TempDir,
}

fn records_in(path: &Path) -> Vec<Value> {
    let text = fs::read_to_string(path).unwrap_or_default();
    // The node may be in the middle of a write.
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("no JSON: {line:?}"))).collect()
}

impl Audit {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        Self { path: dir.path().join("audit.log"), _dir: dir }
    }

    fn setting(&self) -> (&str, &str) {
        ("AUDIT_LOG_FILE", self.path.to_str().expect("text"))
    }

    /// Waits for a record that has these fields.
    async fn find(&self, fields: Value) -> Value {
        let fits =
            |record: &Value| fields.as_object().expect("fields").iter().all(|(name, it)| record[name] == *it);
        eventually(WAIT_TIMEOUT, || async {
            let records = records_in(&self.path);
            let last = Value::from(&records[records.len().saturating_sub(30)..]);
            records.into_iter().find(fits).ok_or_else(|| format!("no {fields} in {last}"))
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_over_every_protocol_are_recorded_without_their_values() {
    let audit = Audit::new();
    let cluster = Cluster::started(1, &[audit.setting()]).await;
    let etcd = Etcd::at(&cluster, 0);

    let http = cluster.put(0, "/key/http", r#""secret""#).await.expect(200).etag();
    let grpc = etcd.put("grpc", "secret", 0).await.expect("written").header.expect("a header").revision;
    // The key is a line end, an escape and an invalid byte.
    call(&cluster, 0, "", "kv/put", json!({"key": "Chv/", "value": base64("secret")})).await.expect(200);
    for fields in [
        json!({"key": "http", "revision": http}),
        json!({"key": "grpc", "revision": grpc}),
        json!({"key": r"\x0a\x1b\xff", "revision": grpc + 1}),
    ] {
        let record = audit.find(fields).await;
        assert_eq!((&record["operation"], &record["outcome"]), (&json!("put"), &json!("ok")), "{record}");
        assert!(record["address"].as_str().is_some_and(|it| it.starts_with("127.0.0.1:")), "{record}");
        assert!(record["time"].as_str().is_some_and(|it| it.parse::<jiff::Timestamp>().is_ok()), "{record}");
    }

    let (put, delete) =
        (json!({"key": base64("then"), "value": base64("secret")}), json!({"key": base64("grpc")}));
    let txn = json!({
        "compare": [{"key": base64("http"), "target": "VALUE", "value": base64("secret too")}],
        "success": [{"request_put": put}],
        "failure": [{"request_txn": {"success": [{"request_delete_range": delete}]}}],
    });
    call(&cluster, 0, "", "kv/txn", txn).await.expect(200);
    let keys = json!([
        {"operation": "compare", "key": "http", "executed": true},
        {"operation": "put", "key": "then", "executed": false},
        {"operation": "delete", "key": "grpc", "deleted": 1, "executed": true},
    ]);
    audit.find(json!({"operation": "txn", "keys": keys, "revision": grpc + 2})).await;

    cluster.ask(0, Request::put("/key/http", "2").header("if-none-match", "*")).await.expect(412);
    audit.find(json!({"key": "http", "outcome": "refused", "revision": null})).await;
    cluster.delete(0, "/v1/keys?prefix=ht").await.expect(200);
    audit.find(json!({"operation": "delete", "key": "ht", "end": "hu", "deleted": 1})).await;

    cluster.put(0, "/key/brief?ttl=2s", "1").await.expect(200);
    let lease = &audit.find(json!({"key": "brief"})).await["lease"];
    audit.find(json!({"operation": "lease-grant", "lease": lease})).await;
    audit.find(json!({"operation": "lease-expire", "leases": [lease], "address": null})).await;

    cluster.delete(0, "/v1/members/node-1").await.expect(409);
    audit.find(json!({"operation": "member-remove", "outcome": "refused"})).await;

    // A stop writes the records that are still in memory.
    cluster.get(0, "/key/only-read").await.expect(404);
    cluster.put(0, "/key/last", "1").await.expect(200);
    cluster.stop(0).await;
    let records = records_in(&audit.path);
    let [first, .., last, stop] = &records[..] else { panic!("{records:?}") };
    assert_eq!([&first["operation"], &last["key"], &stop["operation"]], ["start", "last", "stop"]);
    assert_eq!(stop["seq"], records.len());
    let text = fs::read_to_string(&audit.path).expect("text");
    assert!(!text.contains("secret") && !text.contains("only-read"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_denials_and_changes_of_users_are_recorded_without_credentials() {
    let audit = Audit::new();
    let cluster = Cluster::started(1, &[audit.setting()]).await;
    enable_auth(&cluster, &[("ann", "READWRITE", "ann/", "ann0")]).await;
    let token = log_in(&cluster, "ann").await;
    let as_ann = async |request: Request| cluster.ask(0, request.header("authorization", &token)).await;

    as_ann(Request::put("/key/ann/a", "1")).await.expect(200);
    as_ann(Request::put("/key/bob/a", "1")).await.expect(403);
    as_ann(Request::get("/key/bob/b")).await.expect(403);
    as_ann(Request::get("/v1/watch?key=bob/c")).await.expect(403);
    as_ann(Request::get("/v1/snapshot")).await.expect(403);
    cluster.put(0, "/key/ann/b", "1").await.expect(401);
    Etcd::at(&cluster, 0).put("ann/c", "1", 0).await.expect_err("no login");
    cluster.ask(0, as_user(Request::get("/key/a"), "hunter2")).await.expect(401);
    call(&cluster, 0, "", "auth/authenticate", json!({"name": "root", "password": "hunter2"}))
        .await
        .expect(400);
    call(&cluster, 0, "root", "auth/user/changepw", json!({"name": "ann", "password": "hunter2"}))
        .await
        .expect(200);

    for fields in [
        json!({"operation": "user-grant-role", "targetUser": "ann", "role": "ann", "outcome": "ok"}),
        json!({"operation": "role-grant-permission", "key": "ann/", "end": "ann0", "permission": "READ_WRITE"}),
        json!({"operation": "auth-enable", "outcome": "ok"}),
        json!({"user": "ann", "operation": "login", "outcome": "ok"}),
        json!({"user": "ann", "operation": "put", "key": "ann/a", "outcome": "ok"}),
        json!({"user": "ann", "operation": "put", "key": "bob/a", "outcome": "denied"}),
        json!({"user": "ann", "operation": "get", "key": "bob/b", "outcome": "denied"}),
        json!({"user": "ann", "operation": "watch", "key": "bob/c", "outcome": "denied"}),
        json!({"user": "ann", "route": "GET /v1/snapshot", "outcome": "denied"}),
        json!({"user": null, "route": "PUT /key/ann/b", "outcome": "denied"}),
        json!({"user": null, "route": "gRPC etcdserverpb.KV/Put", "outcome": "denied"}),
        json!({"user": null, "operation": "login", "outcome": "denied"}),
        json!({"user": "root", "operation": "login", "outcome": "denied"}),
        json!({"user": "root", "operation": "user-change-password", "targetUser": "ann"}),
    ] {
        audit.find(fields).await;
    }
    let text = fs::read_to_string(&audit.path).expect("text");
    assert!(["hunter2", "argon2", &token].iter().all(|secret| !text.contains(secret)), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_request_has_one_record() {
    let audit = Audit::new();
    let cluster = Cluster::started(1, &[audit.setting(), ("METRICS_NEED_LOGIN", "true")]).await;
    cluster.put(0, "/key/a", "1").await.expect(200);
    enable_auth(&cluster, &[("ann", "READ", "a", "b")]).await;
    let token = log_in(&cluster, "ann").await;
    let as_ann = async |request: Request| cluster.ask(0, request.header("authorization", &token)).await;

    // These replies only show less to her.
    for target in ["/status", "/v1/facts", "/v1/leases"] {
        as_ann(Request::get(target)).await.expect(200);
    }
    as_ann(Request::post("/v1/revert?prefix=a&revision=1&since=2", "")).await.expect(403);
    as_ann(Request::put("/key/a", "2")).await.expect(403);
    for target in ["/key/b", "/v1/keys", "/v1/history/b", "/v1/changes", "/v1/locks/b", "/v1/top"] {
        as_ann(Request::get(target)).await.expect(403);
    }
    cluster.get(0, "/metrics").await.expect(401);

    audit.find(json!({"operation": "metrics"})).await;
    let denied = records_in(&audit.path).into_iter().filter(|record| record["outcome"] == "denied");
    let operations: Vec<Value> = denied.map(|record| record["operation"].clone()).collect();
    assert_eq!(
        operations,
        ["revert", "put", "get", "range", "history", "changes", "range", "request", "metrics"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_of_members_without_an_operator_are_recorded() {
    let audit = Audit::new();
    let cluster = Cluster::started(3, &[audit.setting()]).await;
    let [replaced, moved] = crate::support::others(cluster.wait_leader().await);
    let id = async |node| cluster.status(node).await.expect("a status")["memberId"].clone();

    let old = id(replaced).await;
    cluster.kill9(replaced);
    cluster.wipe(replaced);
    cluster.start(replaced).await;
    cluster.wait_leader().await;
    let new = id(replaced).await;
    for (operation, member) in [("member-add", &new), ("member-promote", &new), ("member-remove", &old)] {
        audit.find(json!({"operation": operation, "member": member, "user": null, "outcome": "ok"})).await;
    }

    let member = id(moved).await;
    cluster.kill9(moved);
    cluster.move_to_another_port(moved);
    cluster.start(moved).await;
    audit.find(json!({"operation": "member-update", "member": member, "url": cluster.url(moved)})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_without_a_response_is_recorded_as_unknown() {
    let audit = Audit::new();
    let lab = Lab::started_with(&[LONGER_ELECTION_TIMEOUT, audit.setting()]).await;
    let (cluster, leader) = (&lab.cluster, lab.cluster.wait_leader().await);
    lab.set_all_faults(leader, slow(1500)).await;

    let last_entry = async || cluster.status(leader).await.expect("a status")["lastLogIndex"].as_u64();
    let before = last_entry().await;
    let put = b"PUT /key/gone HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\n1";
    let client = Raw::request(cluster.port(leader), put).await;
    eventually(WAIT_TIMEOUT, || async {
        if last_entry().await > before { Ok(()) } else { Err("not in the log".to_owned()) }
    })
    .await;
    drop(client);
    audit.find(json!({"key": "gone", "outcome": "unknown", "reason": "the client stopped waiting"})).await;

    cluster.put(leader, "/key/late?timeout=100ms", "1").await.expect(504);
    audit.find(json!({"key": "late", "outcome": "unknown", "node": cluster.name(leader)})).await;
    lab.heal().await;
    cluster.ask_until(leader, Request::get("/key/gone"), 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_file_can_be_renamed_or_truncated() {
    let audit = Audit::new();
    let cluster = Cluster::started(1, &[audit.setting()]).await;
    let write = async |key: &str| {
        cluster.put(0, &format!("/key/{key}"), "1").await.expect(200);
        audit.find(json!({"key": key})).await
    };

    write("first").await;
    let rotated = audit.path.with_extension("1");
    fs::rename(&audit.path, &rotated).expect("renamed");
    let second = write("second").await;
    assert_eq!((records_in(&rotated).len(), records_in(&audit.path)), (2, vec![second]));

    fs::write(&audit.path, "").expect("truncated");
    let third = write("third").await;
    assert_eq!(third["seq"], 4);
    assert_eq!(records_in(&audit.path), [third]);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn with_a_full_disk_every_record_is_written_later_or_counted() {
    const WRITES: usize = 24;
    let audit = Audit::new();
    std::os::unix::fs::symlink("/dev/full", &audit.path).expect("a link");
    let cluster = Cluster::started(1, &[audit.setting()]).await;

    // Each byte takes five in the file, so a record has a megabyte.
    let (etcd, key) = (Etcd::at(&cluster, 0), "\n".repeat(200_000));
    for _ in 0..WRITES {
        etcd.put(&key, "1", 0).await.expect("the node keeps serving");
    }
    cluster.wait_logged(0, "Cannot write the audit log").await;
    cluster.wait_logged(0, "Dropping audit records").await;
    let metrics = cluster.get(0, "/metrics").await.text();

    fs::remove_file(&audit.path).expect("removed");
    let lost = audit.find(json!({"operation": "lost"})).await["records"].as_u64().expect("a count") as usize;
    let written = records_in(&audit.path).iter().filter(|record| record["operation"] == "put").count();
    assert!(lost > 0 && written > 0 && written + lost == WRITES, "{written} written, {lost} lost");
    assert!(metrics.contains(&format!("bellwether_audit_records_lost_total {lost}\n")), "{metrics}");
    cluster.put(0, "/key/after", "1").await.expect(200);
    audit.find(json!({"key": "after"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_does_not_start_without_its_audit_log() {
    let audit = Audit::new();
    let missing = audit.path.join("audit.log");
    let cluster = Cluster::new(1, &[("AUDIT_LOG_FILE", missing.to_str().expect("text"))]);
    cluster.spawn(0);
    assert_eq!(cluster.wait_exit(0).await, Some(1));
    assert!(cluster.has_logged(0, "AUDIT_LOG_FILE: cannot open"), "{}", cluster.log(0));
}
