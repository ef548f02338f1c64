//! A follower that misses its leader asks for votes in a new term. Each node votes once in a term, so each term has
//! at most one leader (section 5.2).

use bellwether_check::Outcome;

use crate::prelude::*;

/// Only a node that has every committed write can win (section 5.4.1).
#[test]
fn three_fresh_leaders_in_a_row() {
    Scenario::new(3).run(|cluster| {
        for round in 0..3 {
            let old = cluster.wait_leader();
            let term = cluster.current_term(old);
            cluster.put(old, &format!("/key/{round}"), "1").expect(200);

            cluster.kill9(old);
            let new = cluster.wait_leader_other_than(old);
            assert!(cluster.current_term(new) > term);
            cluster.start(old);
        }

        let leader = cluster.wait_leader();
        for round in 0..3 {
            let read = cluster.get(leader, &format!("/key/{round}?consistency=linearizable"));
            read.expect_json(200, json!({"value": 1}));
        }
    });
}

/// The node wakes up as the leader of an old term, and steps down when it sees the new one (section 5.1).
#[test]
fn a_leader_that_is_paused_under_load_loses_nothing() {
    Scenario::new(3).run(|cluster| {
        let old = cluster.wait_leader();
        let clients = cluster.start_clients(6);
        clients.wait_progress(100);

        cluster.pause(old);
        let new = cluster.wait_leader_other_than(old);
        cluster.put(new, "/key/meanwhile", "1").expect(200);
        // Longer than the timeout of any client.
        cluster.sleep(3 * SECOND);

        cluster.resume(old);
        clients.wait_progress(100);
        clients.finish();
    });
}

/// A leader transfer brings the successor up to date, and lets it campaign at once (thesis, 3.10).
#[test]
fn the_leadership_goes_where_it_is_asked_to_and_no_write_is_lost() {
    const CLIENTS: u32 = 6;
    Scenario::new(3).run(|cluster| {
        cluster.wait_leader();
        let clients = cluster.start_clients(CLIENTS);
        for to in [0, 1, 2, 1, 0] {
            let leader = cluster.wait_leader();
            clients.wait_progress(50);
            let transfer = format!("/v1/leader?to={}", cluster.name(to));
            cluster.post(leader, &transfer, "").expect_json(200, json!({"leaderId": cluster.name(to)}));
            if to != leader {
                cluster.post(leader, &transfer, "").expect_json(503, json!({"leaderUrl": cluster.url(to)}));
            }
        }

        // The history also calls a write with `ack=leader` unknown, although it has got status 200.
        let mut unknown = clients.finish();
        unknown.retain(|op| op.outcome == Outcome::Unknown && !op.note.ends_with("200"));
        assert!(unknown.len() <= CLIENTS as usize, "more than the writes in transit: {unknown:#?}");
    });
}

#[test]
fn the_leadership_does_not_go_to_a_missing_node() {
    Scenario::new(3).run(|cluster| {
        let leader = cluster.wait_leader();
        cluster.post(leader, "/v1/leader?to=nobody", "").expect(400);

        let [paused, _] = others(leader);
        cluster.pause(paused);
        cluster.ask_until(leader, Request::post(format!("/v1/leader?to={}", cluster.name(paused)), ""), 503);
        cluster.put(leader, "/key/a", "1").expect(200);

        cluster.resume(paused);
        cluster.expect_healthy();
    });
}

/// With one of these delays, the leader notices the loss while it waits for the transferee.
#[test]
fn a_move_that_a_quorum_loss_prevents_is_refused() {
    Scenario::new(3).run(|cluster| {
        for delay in [SECOND / 20, SECOND / 2, SECOND] {
            let leader = cluster.wait_leader();
            let [to, third] = others(leader);
            cluster.pause(to);
            cluster.pause(third);
            cluster.sleep(delay);
            let transfer = format!("/v1/leader?to={}", cluster.name(to));
            cluster.post(leader, &transfer, "").expect_json(503, json!({"outcome": "not_applied"}));

            cluster.resume(to);
            cluster.resume(third);
            cluster.expect_healthy();
        }
    });
}

const ENDED: &str = "Leader lost!";
const SILENT: &str = "Election timeout!";

/// Returns whether the followers have seen their leader's end, and whether they have waited for their timeout.
fn causes_of_election(cluster: &Cluster, fault: fn(&Cluster, usize)) -> [bool; 2] {
    // With the order of the bully algorithm, the leadership may still move to the highest node.
    cluster.sleep(3 * SECOND);
    let old = cluster.wait_leader();
    cluster.put(old, "/key/a?ack=all", "1").expect(200);
    let count = |line| others(old).map(|i| cluster.log(i).matches(line).count());
    let before = [ENDED, SILENT].map(count);

    fault(cluster, old);
    let new = cluster.wait_leader_other_than(old);
    cluster.get(new, "/key/a?consistency=linearizable").expect_json(200, json!({"value": 1}));
    cluster.put(new, "/key/a?forward=true", "2").expect(200);
    [count(ENDED) != before[0], count(SILENT) != before[1]]
}

/// This goes beyond the paper: a port that refuses connections proves that the leader's process has ended.
#[test]
fn a_leader_that_ended_is_replaced_without_any_timeout() {
    for policy in ["--election=raft", "--election=lowest-id", "--election=highest-id"] {
        Scenario::new(3)
            .with(policy)
            .run(|cluster| assert_eq!(causes_of_election(cluster, Cluster::kill9), [true, false]));
    }
}

#[test]
fn without_a_closed_port_only_silence_counts() {
    Scenario::new(3).run(|cluster| assert_eq!(causes_of_election(cluster, Cluster::pause), [false, true]));
    let blind = Scenario::new(3).with("--early-election=false");
    blind.run(|cluster| assert_eq!(causes_of_election(cluster, Cluster::kill9), [false, true]));
}

/// A node that lacks a committed write cannot win, although it campaigns first and alone (section 5.4.1).
#[test]
fn a_node_with_a_stale_log_cannot_win() {
    Scenario::new(3).run(|cluster| {
        let old = cluster.wait_leader();
        let [stale, current] = others(old);
        cluster.put(old, "/key/a?ack=all", "1").expect(200);

        cluster.kill9(stale);
        cluster.put(old, "/key/a", "2").expect(200);
        cluster.kill9(current);
        cluster.kill9(old);

        cluster.start(stale);
        cluster.sleep(3 * SECOND);
        cluster.start(current);
        assert_eq!(cluster.wait_leader_among(&[stale, current]), current);
        cluster.get(stale, "/key/a?consistency=linearizable").expect_json(200, json!({"value": 2}));

        cluster.start(old);
        cluster.expect_healthy();
    });
}
