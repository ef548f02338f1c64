//! The needs of a fleet of clients: logins, restarts, heartbeats, and cursors that move on.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use serde_json::json;

use crate::security::users::{call, enable_auth, log_in};
use crate::support::{
    Cluster, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT, as_user, eventually, others, wait_count,
};

async fn wait_leases(cluster: &Cluster, count: usize) {
    eventually(WAIT_TIMEOUT, || async {
        let leases = cluster.get(0, "/v1/leases").await.expect(200).json()["leases"].clone();
        (leases.as_array().map(Vec::len) == Some(count)).then_some(()).ok_or(leases.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_with_the_right_password_is_let_in() {
    let cluster = Cluster::started(1, &[]).await;
    enable_auth(&cluster, &[]).await;
    let tokens = join_all((0..150).map(|_| log_in(&cluster, "root"))).await;
    assert_eq!(tokens.len(), 150);

    // The password that the node has remembered ends with its change.
    call(&cluster, 0, "root", "auth/user/changepw", json!({"name": "root", "password": "new"}))
        .await
        .expect(200);
    call(&cluster, 0, "", "auth/authenticate", json!({"name": "root", "password": "root"})).await.expect(400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_token_is_valid_after_a_restart_and_ends_with_its_password() {
    let cluster = Cluster::started(1, &[("LAB", "true"), ("AUTH_TOKEN_TTL", "3000")]).await;
    enable_auth(&cluster, &[("alice", "READ", "a", "b")]).await;
    let renew = async |token: &str| {
        cluster.ask(0, Request::get("/v1/token").header("authorization", format!("Bearer {token}"))).await
    };
    let set_clock = async |ahead_s: u64| {
        let ahead = json!({"aheadMs": ahead_s * 1000}).to_string();
        cluster.ask(0, as_user(Request::put("/v1/lab/clock", ahead), "root")).await.expect(200);
    };
    let first = log_in(&cluster, "alice").await;
    renew(&first).await.expect_json(200, json!({"token": first}));
    assert_eq!(
        cluster.ask(0, as_user(Request::get("/v1/token"), "alice")).await.expect(200).json(),
        json!({})
    );

    set_clock(2000).await;
    let second = renew(&first).await.expect(200).json()["token"].as_str().expect("a token").to_owned();
    cluster.stop(0).await;
    cluster.start(0).await;
    set_clock(3500).await;
    renew(&first).await.expect(401);
    renew(&second).await.expect(200);

    call(&cluster, 0, "root", "auth/user/changepw", json!({"name": "alice", "password": "new"}))
        .await
        .expect(200);
    renew(&second).await.expect(401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_stopped_fails_no_forwarded_write() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    for _ in 0..3 {
        let leader = cluster.wait_leader().await;
        let (written, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
        let write = async |node: usize| {
            while !is_over.load(Ordering::Relaxed) {
                cluster.put(node, "/key/a?forward=true&timeout=30s", "1").await.expect(200);
                written.fetch_add(1, Ordering::Relaxed);
            }
        };
        let stop = async {
            wait_count(WAIT_TIMEOUT, 20, || written.load(Ordering::Relaxed)).await;
            cluster.stop(leader).await;
            is_over.store(true, Ordering::Relaxed);
        };
        tokio::join!(join_all(others(leader).repeat(4).into_iter().map(write)), stop);
        cluster.start(leader).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_leave_no_leases_behind() {
    let cluster = Cluster::started(1, &[]).await;
    let own = cluster.post(0, "/v1/leases?ttl=1h", "").await.expect(200).json()["lease"].clone();
    cluster.put(0, &format!("/key/a?lease={}", own.as_str().expect("an id")), "1").await.expect(200);
    let both = json!({"then": [{"put": "b", "value": 1, "ttl": "1h"}, {"put": "c", "value": 1, "ttl": "1h"}],
                      "else": [{"put": "d", "value": 1, "ttl": "1h"}]});
    for _ in 0..20 {
        cluster.put(0, "/key/a?ttl=1h", "1").await.expect_json(200, json!({"ttl": 3600}));
        cluster.post(0, "/v1/txn", &both.to_string()).await.expect(200);
    }
    // That of `a`, that of `b` and `c`, and the client's own, although it has no key.
    wait_leases(&cluster, 3).await;
    cluster.get(0, "/v1/keys").await.expect_json(200, json!({"count": 3}));

    // The lease of a deleted key stays for a revert, and that of `c` ends when `c` gets a newer one.
    cluster.delete(0, "/key/a").await.expect(200);
    cluster.put(0, "/key/b", "2").await.expect(200);
    cluster.put(0, "/key/c?ttl=1h", "2").await.expect(200);
    wait_leases(&cluster, 3).await;
    cluster.get(0, "/key/c").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_attached_to_an_unused_lease_is_refused_or_stays() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await;
    let (leader, refused) = (cluster.wait_leader().await, AtomicU64::new(0));
    // Each client keeps emptying and filling one lease, until the leader ends that in an empty moment.
    let race = async |client: usize| {
        while refused.load(Ordering::Relaxed) < 8 {
            let granted = cluster.put(leader, &format!("/key/{client}?ttl=1h"), "1").await.expect(200).json();
            let attach = format!("/key/{client}?lease={}", granted["lease"].as_str().expect("an id"));
            loop {
                // The key must still be there.
                cluster.get(leader, &format!("/key/{client}")).await.expect(200);
                cluster.put(leader, &format!("/key/{client}?ttl=1h"), "1").await.expect(200);
                tokio::time::sleep(Duration::from_millis(client as u64 * 5)).await;
                if cluster.put(leader, &attach, "1").await.status != 200 {
                    refused.fetch_add(1, Ordering::Relaxed);
                    break;
                }
                if refused.load(Ordering::Relaxed) >= 8 {
                    return;
                }
            }
        }
    };
    join_all((0..16).map(race)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_transaction_expire_together() {
    let cluster = Cluster::started(1, &[]).await;
    let put = |key: &str, ttl: &str| json!({"put": key, "value": 1, "ttl": ttl});
    for bad in ["30", "1s", "soon"] {
        cluster.post(0, "/v1/txn", &json!({"then": [put("a", bad)]}).to_string()).await.expect(400);
    }
    let txn = json!({"then": [put("a", "2s"), put("b", "1h"), put("c", "2s")]}).to_string();
    let revision = cluster.post(0, "/v1/txn", &txn).await.expect(200).json()["revision"].clone();
    let changes = cluster.get(0, &format!("/v1/changes?since={revision}&wait=30s")).await.expect(200).json();
    let keys: Vec<_> =
        changes["changes"].as_array().expect("rows").iter().map(|it| it["key"].clone()).collect();
    assert_eq!(keys, ["a", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_to_live_without_a_unit_is_refused() {
    let cluster = Cluster::started(1, &[]).await;
    let mut refusals = vec![cluster.put(0, "/key/a?ttl=3600", "1").await];
    for path in ["/v1/leases", "/v1/locks/a", "/v1/elections/a"] {
        refusals.push(cluster.post(0, &format!("{path}?ttl=3600"), "1").await);
    }
    for refusal in refusals {
        let said = refusal.expect(400).json().to_string();
        assert!(said.contains("3600s"), "{said}");
    }
    cluster.get(0, "/v1/keys").await.expect_json(200, json!({"count": 0}));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_request_is_not_overtaken_by_a_compaction() {
    let cluster = Cluster::started(1, &[]).await;
    let mut since = cluster.put(0, "/key/quiet", "1").await.expect(200).etag().expect("a revision");
    // The first request ends with a change, and the second one when its time is over.
    for (wait, changes) in [("60s", 1), ("3s", 0)] {
        let target = format!("/v1/changes?key=quiet&since={since}&wait={wait}");
        let disturb = async {
            cluster.wait_text(0, "/metrics", "\nbellwether_watchers 1").await;
            cluster.put(0, "/key/other", "1").await.expect(200);
            let mut newest = cluster.put(0, "/key/other", "2").await.expect(200).etag().expect("a revision");
            cluster.post(0, &format!("/v1/compact?revision={newest}"), "").await.expect(200);
            if changes == 1 {
                newest = cluster.put(0, "/key/quiet", "2").await.expect(200).etag().expect("a revision");
            }
            newest
        };
        let (reply, newest) = tokio::join!(cluster.get(0, &target), disturb);
        let page = reply.expect_json(200, json!({"next": newest})).json();
        assert_eq!(page["changes"].as_array().map(Vec::len), Some(changes));
        since = newest;
    }
}
