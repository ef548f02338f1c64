//! A lease ends on a clock that the log replicates, and that stops while no leader can take a renewal.

use crate::prelude::*;

pub fn lease_of(reply: Reply) -> String {
    reply.expect(200).json()["lease"].as_str().expect("a lease").to_owned()
}

/// Writes the key with a new lease, and returns the path of that lease.
fn leased(cluster: &Cluster, i: usize, key: &str, ttl: &str) -> String {
    let lease = lease_of(cluster.post(i, &format!("/v1/leases?ttl={ttl}"), ""));
    cluster.put(i, &format!("/key/{key}?lease={lease}&forward=true"), "1").expect(200);
    format!("/v1/leases/{lease}")
}

fn read(key: &str) -> Request {
    Request::get(format!("/key/{key}?consistency=linearizable"))
}

/// A slow commit uses up part of the TTL, so a client must not count from the response.
#[test]
fn the_ttl_counts_from_when_a_renewal_was_sent() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let lease = leased(cluster, leader, "a", "5s");
        cluster.sleep(2 * SECOND);

        cluster.set_all_faults(leader, slow(2000));
        let sent = cluster.now();
        cluster.put(leader, &lease, "").expect(200);
        assert!(cluster.now() - sent >= 2 * SECOND);
        cluster.heal();

        cluster.ask_until(leader, read("a"), 404);
        let lived = cluster.now() - sent;
        assert!((5 * SECOND..6 * SECOND).contains(&lived), "the lease has lived for {lived:?}");
    });
}

#[test]
fn an_ignored_renewal_is_caught() {
    expect_caught(Bug::RenewalIgnored, the_ttl_counts_from_when_a_renewal_was_sent, "the lease has lived");
}

/// The pause is longer than the lease. A second lease without renewals shows that.
#[test]
fn a_paused_leader_ends_no_lease_that_is_kept_alive_through_another_node() {
    Scenario::new(3).run(|cluster| {
        let old = cluster.wait_leader();
        let [follower, _] = others(old);
        let kept = leased(cluster, follower, "kept", "3s");
        leased(cluster, follower, "twin", "3s");
        let id = i64::from_str_radix(kept.trim_start_matches("/v1/leases/"), 16).expect("hexadecimal");
        let as_in_etcd = json!({"ID": id.to_string()}).to_string();

        cluster.pause(old);
        cluster.wait_until("the twin has ended", || {
            let renewed = cluster.post(follower, "/v3/lease/keepalive", &as_in_etcd).json();
            assert_eq!(renewed["result"]["TTL"], "3", "{renewed}");
            cluster.ask(follower, read("twin")).status == 404
        });

        cluster.resume(old);
        cluster.expect_healthy();
        cluster.ask(old, read("kept")).expect(200);
        cluster.ask_until(follower, read("kept"), 404);
    });
}

/// While the only node is paused, no client can renew a lease. This time does not count.
#[test]
fn a_pause_of_the_only_node_ends_no_lease() {
    Scenario::new(1).run(|cluster| {
        let node = cluster.wait_leader();
        let lease = leased(cluster, node, "kept", "2s");

        cluster.pause(node);
        cluster.sleep(5 * SECOND);
        cluster.resume(node);

        cluster.put(node, &lease, "").expect_json(200, json!({"ttl": 2}));
        cluster.ask(node, read("kept")).expect(200);
        cluster.ask_until(node, read("kept"), 404);
    });
}

/// Lets a fault happen, after which the lease may have gained two seconds, or lost the time that has passed.
fn expect_time_kept(cluster: &Cluster, lease: &str, fault: impl Fn()) {
    let remaining =
        || cluster.get(cluster.wait_leader(), lease).json()["remaining"].as_u64().expect("seconds");
    let (began, before) = (cluster.now(), remaining());
    fault();
    let after = remaining();
    let passed = (cluster.now() - began).as_secs() + 1;
    assert!((before - passed..=before + 2).contains(&after), "from {before} to {after} s in {passed} s");
}

#[test]
fn the_time_left_survives_the_leader() {
    Scenario::new(3).run(|cluster| {
        let leader = cluster.wait_leader();
        let lease = leased(cluster, leader, "a", "120s");
        // More than a change of the leader may give back, so that a reset would show.
        cluster.sleep(6 * SECOND);

        expect_time_kept(cluster, &lease, || cluster.kill9(leader));
        expect_time_kept(cluster, &lease, || {
            others(leader).into_iter().for_each(|i| cluster.kill9(i));
            cluster.nodes().for_each(|i| cluster.start(i));
        });
    });
}
