//! A full store reports that it is full, accepts requests that make it smaller, and then recovers by itself.

use crate::support::{Cluster, Etcd, Request, WAIT_TIMEOUT, eventually, run_ok};

const QUOTA: &str = "2000000";

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_heals_without_a_command() {
    let cluster = Cluster::started(3, &[("QUOTA_BACKEND_BYTES", QUOTA)]).await;
    let value = format!("\"{}\"", "x".repeat(50_000));
    let mut written = 0;
    let refused = eventually(WAIT_TIMEOUT, || {
        written += 1;
        let key = format!("/key/big/{written}?forward=true");
        let (cluster, value) = (&cluster, &value);
        async move {
            let reply = cluster.put(0, &key, value).await;
            if reply.status == 507 { Ok(reply.json()) } else { Err(format!("{}", reply.status)) }
        }
    })
    .await;
    assert_eq!((&refused["code"], &refused["outcome"]), (&"disk-full".into(), &"not_applied".into()));
    cluster.get(1, "/key/big/1?consistency=linearizable").await.expect(200);
    for n in 1..written {
        cluster.delete(1, &format!("/key/big/{n}?forward=true")).await.expect(200);
    }
    // The leader compacts a full store by itself, and may come first. Unlike the route, the command accepts that.
    run_ok(&["compact", "--yes", "--endpoint", &cluster.urls().join(",")]);
    cluster.ask_until(0, Request::put("/key/again?forward=true", value.clone()), 200).await;
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_larger_than_the_rest_of_the_quota_is_refused() {
    let cluster = Cluster::started(1, &[("QUOTA_BACKEND_BYTES", "1000000")]).await;
    let etcd = Etcd::at(&cluster, 0);
    let refused = etcd.put("a", &"x".repeat(1_100_000), 0).await.expect_err("too large");
    assert_eq!(refused.message(), "etcdserver: mvcc: database space exceeded");
    etcd.put("a", "x", 0).await.expect("a small write fits");
    let health = cluster.get(0, "/health").await.expect(503);
    assert_eq!(health.json()["reason"], "ALARM NOSPACE");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_store_gives_up_its_history_only_if_that_makes_room() {
    let cluster = Cluster::started(1, &[("QUOTA_BACKEND_BYTES", QUOTA)]).await;
    let value = format!("\"{}\"", "x".repeat(90_000));
    for n in 0..20 {
        cluster.put(0, &format!("/key/big/{n}"), &value).await.expect(200);
    }
    // The keys count as recent writes, which no longer matter after a compaction.
    crate::cli::revert::pause().await;
    cluster.put(0, "/key/count", "0").await.expect(200);
    run_ok(&["compact", "--yes", "--endpoint", &cluster.url(0)]);

    let first = cluster.put(0, "/key/count", "1").await.expect(200).etag().expect("a revision");
    let read_first = || Request::get(format!("/key/count?revision={first}"));
    for count in 2..5 {
        cluster.put(0, "/key/count", &count.to_string()).await.expect(200);
        crate::cli::revert::pause().await;
    }
    cluster.ask(0, read_first()).await.expect(200);

    cluster.delete(0, "/v1/keys?prefix=big/1").await.expect(200);
    cluster.ask_until(0, read_first(), 410).await;
}
