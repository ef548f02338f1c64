//! Locks and elections over plain HTTP, on real processes. They are the locks and elections of etcd's clients.

use std::sync::Arc;
use std::time::Instant;

use serde_json::{Value, json};

use crate::support::metrics::metric;
use crate::support::{Cluster, Etcd, LONGER_ELECTION_TIMEOUT, Reply, Request, WAIT_TIMEOUT, eventually};

const JOBS: &str = "/v1/locks/jobs";

async fn post(cluster: &Cluster, i: usize, target: &str) -> Reply {
    cluster.ask(i, Request::post(target, "").timeout(WAIT_TIMEOUT)).await
}

fn lease_of(reply: &Reply) -> String {
    reply.json()["lease"].as_str().expect("a lease").to_owned()
}

fn token(reply: &Value) -> u64 {
    reply["fencingToken"].as_u64().expect("a token")
}

#[tokio::test(flavor = "multi_thread")]
async fn names_leases_and_ttls_are_checked() {
    let cluster = Cluster::started(1, &[]).await;
    let longest = format!("/v1/locks/{}", "n".repeat(255));
    post(&cluster, 0, &longest).await.expect(200);
    for bad in [
        &format!("{longest}n"),
        "/v1/locks/a%2Fb",
        "/v1/locks/",
        "/v1/locks/a?lease=none",
        "/v1/locks/a?ttl=1s",
    ] {
        post(&cluster, 0, bad).await.expect(400);
    }
    cluster.put(0, JOBS, "").await.expect(400);
    post(&cluster, 0, "/v1/locks/other?lease=7fa").await.expect_json(404, json!({"code": "lease-not-found"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_s_clients_wait_for_the_same_locks() {
    let cluster = Cluster::started(1, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let lease = etcd.grant(100).await.expect("granted");
    let key = etcd.acquire("locks/jobs", lease).await.expect("free");
    assert_eq!(key, format!("locks/jobs/{lease:x}").into_bytes());
    post(&cluster, 0, JOBS).await.expect(409);
    cluster.get(0, JOBS).await.expect_json(200, json!({"lease": format!("{lease:016x}")}));
    cluster.delete(0, &format!("{JOBS}?lease={lease:x}")).await.expect(200);
    post(&cluster, 0, JOBS).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_has_one_leader_whose_value_all_can_read() {
    let cluster = Arc::new(Cluster::started(3, &[]).await);
    let boss = "/v1/elections/boss";
    cluster.get(0, boss).await.expect_json(200, json!({"led": false}));
    let first = cluster.ask(0, Request::post(format!("{boss}?ttl=100s"), "\"one\"")).await.expect(200);
    let (lease, first) = (lease_of(&first), token(&first.json()));
    let seen = json!({"led": true, "value": "one", "fencingToken": first, "lease": lease});
    cluster.get(2, boss).await.expect_json(200, seen);
    cluster.ask(1, Request::post(boss, "\"two\"")).await.expect_json(409, json!({"code": "held"}));

    // The leader proclaims another value. A request without a body only renews the lease.
    let own = format!("{boss}?lease={lease}");
    let proclaimed = cluster.put(1, &own, "{\"port\": 1}").await.expect_json(200, json!({"ttl": 100}));
    cluster.put(2, &own, "").await.expect(200);
    let value = json!({"value": {"port": 1}, "revision": proclaimed.json()["revision"]});
    cluster.get(0, boss).await.expect_json(200, value);

    // Observers wait for another leader.
    let other = {
        let cluster = cluster.clone();
        let target = format!("{boss}?after={first}&wait=60s");
        tokio::spawn(async move {
            cluster.ask(2, Request::get(target).timeout(WAIT_TIMEOUT)).await.expect(200).json()
        })
    };
    let same = cluster.get(0, &format!("{boss}?after={first}&wait=100ms")).await;
    same.expect_json(200, json!({"fencingToken": first}));
    let next = {
        let cluster = cluster.clone();
        let request = Request::post(format!("{boss}?wait=60s"), "two")
            .header("content-type", "application/octet-stream");
        tokio::spawn(async move { cluster.ask(1, request.timeout(WAIT_TIMEOUT)).await.expect(200).json() })
    };
    eventually(WAIT_TIMEOUT, || async {
        let waiting = Etcd::at(&cluster, 0).by_age("elections/boss/", 0).await;
        let waiting = waiting.map_err(|status| status.to_string())?.len();
        if waiting == 2 { Ok(()) } else { Err(format!("{waiting} candidates")) }
    })
    .await;
    assert!(!other.is_finished());
    cluster.delete(0, &own).await.expect_json(200, json!({"success": true}));
    let next = next.await.expect("answered");
    let other = other.await.expect("answered");
    assert_eq!((token(&other), &other["value"]), (token(&next), &json!("two")));
    cluster.put(0, &own, "\"late\"").await.expect_json(409, json!({"code": "not-held"}));
    cluster.delete(0, &own).await.expect(404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_of_etcds_api_is_handed_over_with_one_entry() {
    const WAITERS: usize = 20;
    let cluster = Arc::new(Cluster::started(3, &[LONGER_ELECTION_TIMEOUT]).await);
    let leader = cluster.wait_leader().await;
    let mut places = Vec::new();
    for number in 0..=WAITERS {
        let lease = json!({"ID": number + 1, "TTL": 600}).to_string();
        cluster.post(leader, "/v3/lease/grant", &lease).await.expect(200);
        // The name is "locks/jobs".
        let lock = Request::post(
            "/v3/lock/lock",
            json!({"name": "bG9ja3Mvam9icw==", "lease": number + 1}).to_string(),
        );
        let contender = cluster.clone();
        places.push(tokio::spawn(async move { contender.ask(number % 3, lock.timeout(WAIT_TIMEOUT)).await }));
        eventually(WAIT_TIMEOUT, || async {
            let lock = cluster.get(leader, JOBS).await.json();
            if lock["held"] == true && lock["waiting"] == number { Ok(()) } else { Err(lock.to_string()) }
        })
        .await;
    }

    let entries = || metric(&cluster, leader, "bellwether_log_appended_entries_total", "");
    let (before, began) = (entries().await, Instant::now());
    for place in places {
        let key = place.await.expect("answered").expect(200).json()["key"].clone();
        cluster.post(leader, "/v3/lock/unlock", &json!({"key": key}).to_string()).await.expect(200);
    }
    // The lease clock writes at most one entry in each second.
    let (written, ticks) = (entries().await - before, began.elapsed().as_secs() + 1);
    assert!(written <= WAITERS as u64 + 1 + ticks, "{written} entries");
}
