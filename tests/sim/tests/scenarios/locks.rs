//! A lock is a queue of keys with leases. The oldest key holds it, and its revision is the fencing token.

use crate::leases::lease_of;
use crate::prelude::*;

const JOBS: &str = "/v1/locks/jobs";

fn acquire(query: &str) -> Request {
    Request::post(format!("{JOBS}?{query}"), "")
}

fn wait_queue(cluster: &Cluster, waiting: usize) {
    cluster.wait_until("the client has lined up", || cluster.get(0, JOBS).json()["waiting"] == waiting);
}

#[test]
fn a_lock_passes_on_when_its_holder_or_a_waiter_dies() {
    Scenario::new(3).run(|cluster| {
        cluster.wait_leader();
        // The holder never renews its lease, as if its process had died.
        let dead = cluster.ask(0, acquire("ttl=2s")).expect(200).json();
        let gives_up = cluster.begin(1, acquire("ttl=100s&wait=60s"));
        wait_queue(cluster, 1);
        let next = cluster.begin(2, acquire("ttl=2s&wait=60s"));
        wait_queue(cluster, 2);

        drop(gives_up);
        let next = next.wait().expect(200).json();
        let [earlier, later] = [&dead, &next].map(|it| it["fencingToken"].as_u64().expect("a token"));
        assert!(later > earlier);
        cluster.get(0, JOBS).expect_json(200, json!({"lease": next["lease"]}));
    });
}

/// Its connection breaks with the node that it had asked. The lease is short, and nobody but the nodes renews it.
#[test]
fn a_waiter_that_repeats_its_request_keeps_its_place() {
    Scenario::new(3).run(|cluster| {
        let leader = cluster.wait_leader();
        let [one, two] = others(leader);
        let holder = lease_of(cluster.ask(one, acquire("ttl=100s")));
        let lease = lease_of(cluster.post(one, "/v1/leases?ttl=4s", ""));
        let own = acquire(&format!("lease={lease}&wait=60s"));
        let broken = cluster.begin(leader, own.clone());
        wait_queue(cluster, 1);
        let behind = cluster.begin(one, acquire("wait=60s"));
        wait_queue(cluster, 2);

        drop(broken);
        let repeated = cluster.begin(two, own);
        cluster.kill9(leader);
        cluster.wait_leader();

        cluster.delete(one, &format!("{JOBS}?lease={holder}")).expect(200);
        assert_eq!(lease_of(repeated.wait()), lease);
        cluster.delete(one, &format!("{JOBS}?lease={lease}")).expect(200);
        behind.wait().expect(200);
    });
}

#[test]
fn a_lock_is_acquired_renewed_and_released() {
    Scenario::new(3).run(|cluster| {
        cluster.wait_leader();
        cluster.get(0, JOBS).expect_json(200, json!({"held": false, "waiting": 0}));
        let held = cluster.ask(0, acquire("ttl=100s")).expect_json(200, json!({"name": "jobs", "ttl": 100}));
        let (token, lease) = (held.json()["fencingToken"].as_u64().expect("a token"), lease_of(held));
        cluster
            .get(1, JOBS)
            .expect_json(200, json!({"held": true, "lease": lease, "fencingToken": token, "waiting": 0}));

        // Somebody else is refused at once, or after its wait, and leaves no place and no lease behind.
        let refused = json!({"code": "held", "outcome": "not_applied"});
        cluster.post(1, JOBS, "").expect_json(409, refused.clone());
        let began = cluster.now();
        cluster.ask(1, acquire("wait=1s")).expect_json(409, refused);
        assert!(cluster.now() - began >= SECOND);
        cluster.get(2, JOBS).expect_json(200, json!({"waiting": 0}));
        assert_eq!(cluster.get(2, "/v1/leases").json()["leases"].as_array().map(Vec::len), Some(1));

        // The holder renews its lease at any node, and a repeated request is the same request.
        let own = format!("{JOBS}?lease={lease}");
        cluster.put(2, &own, "").expect_json(200, json!({"fencingToken": token, "ttl": 100}));
        cluster.post(1, &own, "").expect_json(200, json!({"fencingToken": token}));

        let next = cluster.begin(2, acquire("wait=60s"));
        wait_queue(cluster, 1);
        cluster.delete(1, &own).expect_json(200, json!({"success": true}));
        assert!(next.wait().expect(200).json()["fencingToken"].as_u64() > Some(token));
        cluster.put(0, &own, "").expect_json(409, json!({"code": "not-held"}));
        cluster.delete(0, &own).expect(404);
    });
}
