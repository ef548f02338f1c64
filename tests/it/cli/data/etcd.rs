//! `import --etcd`. Every node also speaks etcd's protocol, so the source need not be an etcd.

use std::fs;
use std::sync::atomic::{AtomicI64, Ordering};

use super::*;
use crate::security::users::{enable_auth, log_in};
use crate::support::metrics::metric;
use crate::support::{Etcd, Request};

async fn have_the_same(one: &Client, other: &Client, prefix: &str) -> Result<(), String> {
    let (one, other) = (values(one, prefix).await, values(other, prefix).await);
    if one == other { Ok(()) } else { Err(format!("{} and {} keys", one.len(), other.len())) }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_copies_a_running_etcd_and_follows_it() {
    let (old, new) = (Cluster::started(1, &[]).await, Cluster::started(1, &[]).await);
    let (dir, from, to) = (tempfile::tempdir().expect("a directory"), client(&old), client(&new));
    let number = |number: usize| Value::Json(number.to_string());
    for key in 0..300 {
        put(&from, &format!("c/{key}"), number(key)).await;
    }
    put(&from, "other", number(1)).await;
    let (old_etcd, new_etcd) = (Etcd::at(&old, 0), Etcd::at(&new, 0));
    let lease = old_etcd.grant(600).await.expect("granted");
    old_etcd.put("c/leased", "1", lease).await.expect("written");
    put(&to, "c/0", number(7)).await;
    put(&to, "c/00", number(7)).await;

    let command = format!("import --etcd {} c/ --delete", old.url(0));
    let import = start(&new, dir.path(), &command);
    eventually(WAIT_TIMEOUT, || have_the_same(&from, &to, "c/")).await;
    for key in 0..50 {
        put(&from, "c/1", number(key)).await;
    }
    from.delete_range(&KeyRange::prefix("c/2"), &WriteOptions::default()).await.expect("deleted");
    eventually(WAIT_TIMEOUT, || have_the_same(&from, &to, "c/")).await;
    let copied = new_etcd.time_to_live(lease).await.expect("a lease");
    assert_eq!(copied.keys, [&b"c/leased"[..]]);
    signal(&import, Signal::INT);
    let output = finish(import).await;
    assert!(output.status.success(), "{output:?}");

    old_etcd.revoke(lease).await.expect("revoked");
    let printed = run_ok(&new, dir.path(), &format!("{command} --until-caught-up")).await;
    assert!(printed.contains("copied up to revision"), "{printed}");
    have_the_same(&from, &to, "c/").await.expect("the same keys");
    assert!(values(&to, "other").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_over_tls_survives_restarts_of_both_clusters() {
    let (old, new) = (Cluster::started_with_tls(1, &[]).await, Cluster::started(1, &[]).await);
    // The small keys come first, so the second page is far larger than gRPC's usual limit of 4 MiB.
    let large = format!("\"{}\"", "x".repeat(500_000));
    for key in 10..40 {
        old.put(0, &format!("/key/c{key}"), if key < 28 { "1" } else { &large }).await.expect(200);
    }
    let import = start(&new, old.certs().dir(), &format!("import --etcd {} c --cacert ca.crt", old.url(0)));
    new.wait_text(0, "/key/c39", &large).await;

    for (restarted, text) in [(&old, "\"after the source\""), (&new, "\"after the target\"")] {
        restarted.kill9(0);
        restarted.start(0).await;
        restarted.wait_leader().await;
        old.put(0, "/key/c10", text).await.expect(200);
        new.wait_text(0, "/key/c10", text).await;
    }

    signal(&import, Signal::INT);
    let output = finish(import).await;
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_renews_the_copy_of_a_lease_while_etcd_is_frozen() {
    let (old, new) = (Cluster::started(1, &[]).await, Cluster::started(1, &[]).await);
    let (old_etcd, new_etcd) = (Etcd::at(&old, 0), Etcd::at(&new, 0));
    let lease = old_etcd.grant(24).await.expect("granted");
    old_etcd.put("leased", "1", lease).await.expect("written");

    let dir = tempfile::tempdir().expect("a directory");
    let _import = start(&new, dir.path(), &format!("import --etcd {} leased", old.url(0)));
    new.ask_until(0, Request::get("/key/leased"), 200).await;
    old.pause(0);

    // The remaining TTL of a lease rises only when the lease is renewed.
    let lowest_ttl = AtomicI64::new(i64::MAX);
    eventually(WAIT_TIMEOUT, || async {
        let ttl = new_etcd.time_to_live(lease).await.map_err(|status| status.to_string())?.ttl;
        let was_renewed = ttl > 0 && ttl > lowest_ttl.fetch_min(ttl, Ordering::Relaxed);
        if was_renewed { Ok(()) } else { Err(format!("the copy has a TTL of {ttl}")) }
    })
    .await;

    // Each renewal is a stream, and a node allows a client only so many open ones.
    eventually(WAIT_TIMEOUT, || async {
        let ended = metric(&new, 0, "grpc_server_handled_total", "LeaseKeepAlive").await;
        if ended > 0 { Ok(()) } else { Err("the stream of the renewal is still open".to_owned()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_logs_in_again_and_names_the_cluster_that_refuses_it() {
    let (old, new) = (Cluster::started(1, &[]).await, Cluster::started(1, &[]).await);
    old.put(0, "/key/a", "1").await.expect(200);
    enable_auth(&old, &[]).await;
    let dir = tempfile::tempdir().expect("a directory");
    let command = format!("import --etcd {} --user root --password-file password", old.url(0));

    fs::write(dir.path().join("password"), "wrong").expect("written");
    let (code, printed) = run(&new, dir.path(), &command).await;
    assert!(code == Some(7) && printed.contains("etcd: "), "{code:?}: {printed}");

    // The target has no users, and a restart of the source invalidates the import's token.
    fs::write(dir.path().join("password"), "root").expect("written");
    let _import = start(&new, dir.path(), &command);
    new.ask_until(0, Request::get("/key/a"), 200).await;
    old.kill9(0);
    old.start(0).await;
    old.wait_leader().await;
    let token = log_in(&old, "root").await;
    old.ask(0, Request::put("/key/a", "\"later\"").header("authorization", format!("Bearer {token}")))
        .await
        .expect(200);
    new.wait_text(0, "/key/a", "later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_with_the_wrong_scheme_fails_with_a_hint() {
    let (old, new) = (Cluster::started_with_tls(1, &[]).await, Cluster::started(1, &[]).await);
    let command = format!("import --etcd {}", old.url(0).replace("https", "http"));
    let (code, printed) = run(&new, old.certs().dir(), &command).await;
    assert!(
        code == Some(1) && printed.contains("cannot connect to etcd") && printed.contains("https://"),
        "{printed}"
    );
}
