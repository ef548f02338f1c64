//! The author of a version is part of the replicated state, so every member names the same one.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::prelude::*;

const USERS: [&str; 3] = ["root", "alice", "bob"];
const KEYS: u32 = 6;

/// Each user's password is the user's name.
fn by(user: &str, request: Request) -> Request {
    request.header("authorization", format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{user}"))))
}

fn enable_authentication(cluster: &Cluster, leader: usize) {
    for user in USERS {
        cluster
            .post(leader, "/v3/auth/user/add", &json!({"name": user, "password": user}).to_string())
            .expect(200);
        cluster
            .post(leader, "/v3/auth/user/grant", &json!({"user": user, "role": "root"}).to_string())
            .expect(200);
    }
    cluster.post(leader, "/v3/auth/enable", "{}").expect(200);

    // Until a follower has applied that, it ignores credentials, and the leader refuses the writes that it forwards.
    for node in cluster.nodes() {
        cluster.ask_until(node, Request::get("/key/any"), 401);
    }
}

/// Makes a random change through either protocol. Returns its revision, unless it has changed nothing.
fn change(cluster: &Cluster, node: usize, user: &str, rng: &mut SmallRng) -> Option<u64> {
    let key = format!("k{}", rng.random_range(0..KEYS));
    let in_etcd = json!({"key": BASE64_STANDARD.encode(&key), "value": "MQ=="}).to_string();
    let request = match rng.random_range(0..5) {
        0 => Request::delete(format!("/key/{key}?forward=true")),
        1 => Request::put(format!("/key/{key}?ttl=2s&forward=true"), "1"),
        2 => Request::post("/v1/txn?forward=true", json!({"then": [{"put": key, "value": 1}]}).to_string()),
        3 => Request::post("/v3/kv/put", in_etcd),
        _ => Request::put(format!("/key/{key}?forward=true"), "1"),
    };

    let reply = cluster.ask(node, by(user, request));
    if reply.status == 404 {
        return None;
    }
    let reply = reply.expect(200).json();
    reply["revision"].as_u64().or_else(|| reply["header"]["revision"].as_str()?.parse().ok())
}

/// Every revision that no user has made is an expiry. Returns the number of those.
fn check_authors(cluster: &Cluster, node: usize, authors: &BTreeMap<u64, &str>) -> usize {
    let history = Request::get("/v1/history/?prefix&limit=1000&consistency=linearizable");
    let history = cluster.ask_until(node, by("root", history), 200).json();
    let rows = history["versions"].as_array().expect("rows");
    assert!(!rows.is_empty());

    for row in rows {
        let author = authors.get(&row["revision"].as_u64().expect("a revision")).copied();
        assert_eq!((row["user"].as_str(), row["expired"] == true), (author, author.is_none()), "{row}");
    }
    rows.iter().filter(|row| row["expired"] == true).count()
}

#[test]
fn every_member_names_the_true_authors_after_snapshots_compactions_and_restarts() {
    Scenario::new(3).with("--log-keep-entries=5").with("--snapshot-every-entries=10").run(|cluster| {
        let mut rng = SmallRng::seed_from_u64(cluster.seed());
        let mut authors = BTreeMap::new();
        let mut expiries = 0;
        enable_authentication(cluster, cluster.wait_leader());

        for _ in 0..3 {
            let away = rng.random_range(0..3);
            cluster.kill9(away);
            let awake = others(away);
            cluster.wait_leader_among(&awake);
            for _ in 0..40 {
                let (user, node) = (USERS[rng.random_range(0..USERS.len())], awake[rng.random_range(0..2)]);
                authors.extend(change(cluster, node, user, &mut rng).map(|revision| (revision, user)));
                cluster.sleep(SECOND / 10);
            }
            let last = cluster.ask(awake[0], by("bob", Request::put("/key/last?ttl=2s&forward=true", "1")));
            authors.insert(last.expect(200).json()["revision"].as_u64().expect("a revision"), "bob");
            cluster.sleep(3 * SECOND);

            let middle = authors.keys().nth_back(20).expect("enough changes");
            let compact = Request::post(format!("/v1/compact?revision={middle}&forward=true"), "");
            cluster.ask(awake[0], by("root", compact)).expect(200);
            cluster.start(away);
            expiries += cluster.nodes().map(|node| check_authors(cluster, node, &authors)).sum::<usize>();
        }

        assert!(expiries > 0 && cluster.nodes().any(|node| cluster.has_logged(node, "installed a snapshot")));
        cluster.ask(0, by("root", Request::post("/v3/auth/disable", "{}"))).expect(200);
        cluster.expect_healthy();
    });
}
