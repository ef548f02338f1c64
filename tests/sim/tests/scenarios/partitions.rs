//! Only a majority can elect a leader or commit a write, so at most one side of a partition goes on (section 5.2).

use crate::prelude::*;

#[test]
fn a_leader_that_is_cut_off_gives_way_to_the_majority() {
    Scenario::lab().run(|cluster| {
        let old = cluster.wait_leader();
        let term = cluster.current_term(old);
        let clients = cluster.start_clients(6);
        clients.wait_progress(100);
        cluster.put(old, "/key/a", "\"before\"").expect(200);

        cluster.set_all_faults(old, cut());
        let new = cluster.wait_leader_among(&others(old));
        cluster.put(new, "/key/a", "\"after\"").expect(200);
        clients.wait_progress(100);

        // The minority refuses writes with a clear error, and has old data only for local reads.
        cluster.put(old, "/key/a", "0").expect_json(503, json!({"outcome": "not_applied"}));
        cluster.get(old, "/key/a").expect(503);
        cluster.get(old, "/key/a?consistency=local").expect_json(200, json!({"value": "before"}));

        cluster.expect_fault_hit(old, "cut");
        cluster.heal();
        clients.finish();
        assert!(cluster.current_term(old) <= term + 1 + FEW_TERMS);
    });
}

/// For a moment, the node still believes that it leads. It cannot know whether the others have elected a successor,
/// so it asks a majority before each read (section 8).
#[test]
fn a_leader_that_was_just_cut_off_answers_no_linearizable_read() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        cluster.put(leader, "/key/a", "1").expect(200);

        cluster.set_all_faults(leader, cut());
        cluster.get(leader, "/status").expect_json(200, json!({"role": "leader"}));
        cluster.get(leader, "/key/a?consistency=linearizable").expect(503);
    });
}

#[test]
fn a_read_without_a_majority_is_caught() {
    let scenario = a_leader_that_was_just_cut_off_answers_no_linearizable_read;
    expect_caught(Bug::ReadIndexWithoutRound, scenario, "\"value\":1");
}

fn one_way_at_the_leader(rules: Value) {
    Scenario::lab().run(move |cluster| {
        let old = cluster.wait_leader();
        let term = cluster.current_term(old);
        let clients = cluster.start_clients(4);
        clients.wait_progress(50);

        cluster.set_all_faults(old, rules.clone());
        cluster.wait_leader_among(&others(old));
        clients.wait_progress(10);

        cluster.expect_fault_hit(old, "cut");
        cluster.heal();
        clients.finish();
        assert!(cluster.current_term(old) <= term + 1 + FEW_TERMS);
    });
}

/// Its heartbeats would keep the followers loyal, although it can commit nothing. So it stops them (thesis, 6.2).
#[test]
fn a_leader_that_hears_nobody_is_replaced() {
    one_way_at_the_leader(json!({"receive": {"cut": true}}));
}

#[test]
fn a_leader_that_nobody_hears_is_replaced() {
    one_way_at_the_leader(json!({"send": {"cut": true}}));
}

/// Pre-vote: before a node raises its term, it asks the others, who answer that they have a leader (thesis, 9.6).
#[test]
fn a_follower_that_hears_nobody_disturbs_nobody() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let term = cluster.current_term(leader);
        let [deaf, _] = others(leader);

        cluster.set_all_faults(deaf, json!({"receive": {"cut": true}}));
        cluster.wait_status(deaf, |status| status["role"] == "candidate");
        let lost = cluster.fault_hits(deaf, "cut");
        cluster.wait_until("it has campaigned for a while", || cluster.fault_hits(deaf, "cut") > lost + 50);
        cluster.put(leader, "/key/a", "1").expect(200);

        cluster.heal();
        cluster.expect_healthy();
        assert_eq!((cluster.wait_leader(), cluster.current_term(leader)), (leader, term));
    });
}

/// Two nodes cannot reach each other. The third still hears the leader, and so refuses its vote (thesis, 4.2.3).
#[test]
fn a_partial_cut_leaves_the_leader_in_place() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let term = cluster.current_term(leader);
        let [apart, bridge] = others(leader);

        cluster.set_faults(leader, apart, cut());
        cluster.wait_status(apart, |status| status["role"] == "candidate");
        for value in 0..20 {
            cluster.put(leader, "/key/a", &value.to_string()).expect(200);
        }
        assert_eq!(cluster.wait_leader_among(&[leader, bridge]), leader);

        cluster.expect_fault_hit(leader, "cut");
        cluster.heal();
        cluster.expect_healthy();
        assert_eq!((cluster.wait_leader(), cluster.current_term(leader)), (leader, term));
    });
}

/// A leader cannot tell a partition from followers that are paused.
#[test]
fn a_leader_without_followers_says_so() {
    Scenario::new(3).run(|cluster| {
        let leader = cluster.wait_leader();
        cluster.put(leader, "/key/a", "1").expect(200);

        others(leader).into_iter().for_each(|i| cluster.pause(i));
        let paused_at = cluster.now();
        cluster.wait_status(leader, |status| status["role"] != "leader");
        cluster.put(leader, "/key/a", "2").expect_json(503, json!({"outcome": "not_applied"}));
        assert!(cluster.now() - paused_at < SECOND);
        cluster.get(leader, "/key/a").expect(503);
        cluster.get(leader, "/key/a?consistency=local").expect_json(200, json!({"value": 1}));

        others(leader).into_iter().for_each(|i| cluster.resume(i));
        let leader = cluster.wait_leader();
        cluster.get(leader, "/key/a").expect_json(200, json!({"value": 1}));
        cluster.put(leader, "/key/a", "3").expect(200);
    });
}
