//! An election policy decides which node campaigns first, but the votes still decide who wins. So no policy can give
//! a term two leaders, whether the leader is killed, paused, cut off, or behind a link that comes and goes.

use crate::prelude::*;

const HIGHEST: usize = 2;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    Paused,
    CutOff,
}

/// Waits for the leader that the policy demands when all nodes are back, if it demands one.
fn wait_policy_leader(cluster: &Cluster, policy: &str) -> usize {
    if policy == "highest-id" {
        cluster.wait_until("the highest node leads", || cluster.wait_leader() == HIGHEST);
    }
    cluster.wait_leader()
}

fn replaced_and_back(cluster: &Cluster, clients: &Clients, policy: &str, fault: Fault) {
    let old = wait_policy_leader(cluster, policy);
    let before = cluster.current_term(old);
    match fault {
        Fault::Killed => cluster.kill9(old),
        Fault::Paused => cluster.pause(old),
        Fault::CutOff => cluster.set_all_faults(old, cut()),
    }

    let new = cluster.wait_leader_among(&others(old));
    let elected = cluster.current_term(new);
    assert!(elected > before);
    cluster.put(new, "/key/meanwhile?forward=true", "1").expect(200);

    match fault {
        Fault::Killed => cluster.start(old),
        Fault::Paused => cluster.resume(old),
        Fault::CutOff => {
            cluster.expect_fault_hit(old, "cut");
            cluster.heal();
        }
    }
    let last = wait_policy_leader(cluster, policy);
    clients.wait_progress(50);

    let after = cluster.current_term(last);
    assert!(after <= before + 1 + FEW_TERMS, "{fault:?}: from term {before} to {after}");
    if policy == "lowest-id" {
        assert_eq!((last, after), (new, elected), "{fault:?}: even the lowest name interrupts no leader");
    }
}

/// Interrupts the leader's links repeatedly, each time for less than an election timeout.
fn flap(cluster: &Cluster, clients: &Clients, policy: &str) {
    let leader = wait_policy_leader(cluster, policy);
    let before = cluster.current_term(leader);
    for _ in 0..6 {
        let lost = cluster.fault_hits(leader, "cut");
        cluster.set_all_faults(leader, cut());
        cluster.wait_until("several messages are lost", || cluster.fault_hits(leader, "cut") >= lost + 8);
        cluster.heal();
        clients.wait_progress(10);
    }

    let after = cluster.current_term(wait_policy_leader(cluster, policy));
    assert!(after <= before + FEW_TERMS, "from term {before} to {after}");
}

fn keeps_one_leader_per_term(policy: &'static str) {
    Scenario::lab().with(&format!("--election={policy}")).run(move |cluster| {
        let clients = cluster.start_clients(4);
        clients.wait_progress(50);
        for fault in [Fault::Killed, Fault::Paused, Fault::CutOff] {
            replaced_and_back(cluster, &clients, policy, fault);
        }
        flap(cluster, &clients, policy);
        clients.finish();
    });
}

#[test]
fn raft_keeps_one_leader_per_term_under_any_fault() {
    keeps_one_leader_per_term("raft");
}

#[test]
fn lowest_id_keeps_one_leader_per_term_and_deposes_nobody() {
    keeps_one_leader_per_term("lowest-id");
}

#[test]
fn highest_id_keeps_one_leader_per_term_and_always_leads_again() {
    keeps_one_leader_per_term("highest-id");
}

#[test]
fn the_highest_priority_takes_over_unless_an_operator_has_chosen_another_node() {
    let scenario = Scenario::new(3).with_on(0, "--leader-priority=0").with_on(2, "--leader-priority=5");
    scenario.run(|cluster| {
        cluster.wait_status(2, |status| status["leaderReason"] == "priority");
        cluster.put(2, "/key/a?ack=all", "1").expect(200);

        // The lowest name would be next, but has priority 0.
        cluster.kill9(2);
        assert_eq!(cluster.wait_leader_other_than(2), 1);
        let clients = cluster.start_clients(6);
        cluster.start(2);
        cluster.wait_until("n3 has taken over, without a failed write", || {
            cluster.put(0, "/key/a?forward=true", "1").expect(200);
            cluster.get(2, "/status").json()["leaderReason"] == "priority"
        });
        cluster.wait_logged(1, "Handing over to n3 because its BELLWETHER_LEADER_PRIORITY is 5");
        clients.finish();

        cluster.post(2, "/v1/leader?to=n1", "").expect(200);
        // Longer than a higher priority must last before the leader gives way.
        cluster.sleep(7 * SECOND);
        cluster.get(0, "/status").expect_json(200, json!({"leaderReason": "operator", "leaderPriority": 0}));
        cluster.stop(0);
        assert_eq!(cluster.wait_leader_other_than(0), 2);
    });
}
