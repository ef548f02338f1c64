//! Only the leader appends to the log, so a follower refuses a write, or passes it on (thesis, 6.2).

use crate::prelude::*;

/// The follower answers only when it has applied the write itself.
#[test]
fn a_write_through_a_follower_is_visible_once_acknowledged() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let [follower, _] = others(leader);
        for delay_ms in [0, 200] {
            // With a delay, the leader's response overtakes the entry.
            cluster.set_faults(leader, follower, slow(delay_ms));
            let written = cluster.put(follower, "/key/a?forward=true", &delay_ms.to_string()).expect(200);
            let read = cluster.get(follower, "/key/a").expect_json(200, json!({"value": delay_ms}));
            assert_eq!(read.etag(), written.etag());
        }
    });
}

/// Until its election timeout is over, a follower forwards to a leader that has ended.
#[test]
fn a_failed_forward_gets_no_hint_to_forward() {
    Scenario::new(3).with("--early-election=false").run(|cluster| {
        let leader = cluster.wait_leader();
        let [follower, _] = others(leader);
        let hint = "send the request to leaderUrl, or add ?forward=true or ?redirect=true";
        cluster.put(follower, "/key/a", "1").expect_json(503, json!({"hint": hint}));

        cluster.kill9(leader);
        let refusal = cluster.ask_until(follower, Request::put("/key/a?forward=true", "1"), 503);
        let hint = "the leader has just changed or does not answer; retry in about a second";
        refusal.expect_json(503, json!({"code": "not-leader", "outcome": "not_applied", "hint": hint}));
    });
}

/// No request waits for a node that no longer leads. The follower repeats a read at the next leader, but not a write,
/// which the old one may have replicated.
#[test]
fn forwarded_requests_complete_when_the_leader_changes() {
    Scenario::new(3).run(|cluster| {
        let old = cluster.wait_leader();
        let [follower, _] = others(old);
        cluster.put(follower, "/key/a?forward=true", "1").expect(200);

        cluster.pause(old);
        let write = cluster.begin(follower, Request::put("/key/a?forward=true&timeout=60s", "2"));
        cluster.get(follower, "/key/a?consistency=linearizable&timeout=60s").expect(200);
        let unknown = write.wait().expect(504).text();
        assert!(unknown.contains("the leader changed"), "{unknown}");

        cluster.resume(old);
        cluster.expect_healthy();
    });
}

#[test]
fn writes_that_wait_for_a_dead_voter_hold_up_no_others() {
    Scenario::new(3).run(|cluster| {
        let [follower, dead] = others(cluster.wait_leader());
        cluster.kill9(dead);

        let (mut waiting, mut times) = (Vec::new(), Vec::new());
        for _ in 0..100 {
            waiting
                .push(cluster.begin(follower, Request::put("/key/a?forward=true&ack=all&timeout=25s", "1")));
            cluster.sleep(SECOND / 50);
            let began = cluster.now();
            cluster.put(follower, "/key/b?forward=true", "1").expect(200);
            times.push(cluster.now() - began);
        }

        times.sort_unstable();
        assert!(times[50] < SECOND / 10, "the median write took {:?}", times[50]);
    });
}
