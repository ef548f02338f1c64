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
