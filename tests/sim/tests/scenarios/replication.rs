//! A write is safe once a majority has it, because every later leader needs a vote from that majority (section 5.4).

use crate::prelude::*;

/// Far longer than any of these scenarios waits.
const NEVER_MS: u64 = 30_000;

/// Writes one key while replication takes `delay_ms`, and kills the leader as soon as it has answered. Returns the
/// status of the response, and the value that the other nodes have.
fn write_then_lose_the_leader(cluster: &Cluster, ack: &str, delay_ms: u64) -> (u16, Value) {
    let old = cluster.wait_leader();
    cluster.set_all_faults(old, slow(delay_ms));
    let written = cluster.put(old, &format!("/key/a?ack={ack}&timeout=1s"), "1");
    cluster.expect_fault_hit(old, "delayed");

    cluster.kill9(old);
    let new = cluster.wait_leader_other_than(old);
    let read = cluster.get(new, "/key/a?consistency=linearizable");

    // The old leader must adopt the log of the new one, whatever was lost (section 5.3).
    cluster.start(old);
    cluster.expect_healthy();
    (written.status.as_u16(), read.json()["value"].clone())
}

#[test]
fn a_write_that_only_the_leader_has_is_lost_with_it() {
    Scenario::lab().run(|cluster| {
        assert_eq!(write_then_lose_the_leader(cluster, "leader", NEVER_MS), (200, Value::Null));
    });
}

/// Under the same conditions, the other modes do not acknowledge the write. Once they do, it survives.
#[test]
fn a_write_that_a_quorum_has_is_not_lost_with_the_leader() {
    for ack in ["quorum", "all"] {
        Scenario::lab().run(move |cluster| {
            let (status, _) = write_then_lose_the_leader(cluster, ack, NEVER_MS);
            assert_eq!(status, 504, "{ack}: unknown, not a success");
            assert_eq!(write_then_lose_the_leader(cluster, ack, 100), (200, json!(1)), "{ack}");
        });
    }
}

#[test]
fn an_acknowledgement_before_the_commit_is_caught() {
    let scenario = a_write_that_a_quorum_has_is_not_lost_with_the_leader;
    expect_caught(Bug::AcknowledgedBeforeCommit, scenario, "unknown, not a success");
}

/// A timeout does not mean that the write has failed.
#[test]
fn with_a_replica_missing_all_is_unknown_and_says_why() {
    Scenario::new(3).run(|cluster| {
        let leader = cluster.wait_leader();
        let all = json!({"ack": "all", "acked": ["n1", "n2", "n3"]});
        cluster.put(leader, "/key/a?ack=all", "1").expect_json(200, all);
        let quorum = cluster.put(leader, "/key/a", "1").expect(200).json();
        assert!(quorum["acked"].as_array().is_some_and(|names| names.len() >= 2), "{quorum}");

        let [missing, _] = others(leader);
        cluster.kill9(missing);
        let reply = cluster.put(leader, "/key/a?ack=all&timeout=1s", "2");
        let text = reply.expect_json(504, json!({"outcome": "unknown"})).text();
        assert!(text.contains(&cluster.name(missing)), "it names the node that lacks the write: {text}");

        cluster.get(leader, "/key/a?consistency=linearizable").expect_json(200, json!({"value": 2}));
    });
}

/// This is the course chapter's exercise 2. A linearizable read first asks the leader how far the log is committed
/// (thesis, 6.4).
#[test]
fn a_delayed_follower_is_stale_only_for_local_reads() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let [late, _] = others(leader);
        let old = cluster.put(leader, "/key/a?ack=all", "\"old\"").expect(200).json();
        let caught_up =
            cluster.get(late, &format!("/key/a?consistency=local&min_revision={}", old["revision"]));
        caught_up.expect_json(200, json!({"value": "old"}));

        cluster.set_faults(leader, late, slow(2000));
        let new = cluster.put(leader, "/key/a", "\"new\"").expect(200).json();
        cluster.get(late, "/key/a?consistency=local").expect_json(200, json!({"value": "old"}));

        let by_revision = cluster
            .begin(late, Request::get(format!("/key/a?consistency=local&min_revision={}", new["revision"])));
        cluster.get(late, "/key/a").expect_json(200, json!({"value": "new"}));
        by_revision.wait().expect_json(200, json!({"value": "new"}));

        cluster.expect_fault_hit(leader, "delayed");
        cluster.heal();
        cluster.expect_healthy();
    });
}

/// The heartbeats that each follower answers while the node `at` serves 100 reads, the larger number first.
fn heartbeats_during_reads(cluster: &Cluster, leader: usize, at: usize) -> [u64; 2] {
    let answered = || {
        let page = cluster.get(leader, "/metrics").expect(200).text();
        others(leader).map(|follower| {
            let member = cluster.status(follower).expect("a status")["memberId"].clone();
            let name = format!("etcd_network_peer_round_trip_time_seconds_count{{To={member}}} ");
            let count = page.lines().find_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok());
            count.unwrap_or_else(|| panic!("no {name} in {page}"))
        })
    };

    let before = answered();
    for _ in 0..100 {
        cluster.get(at, "/key/a").expect(200);
    }
    let after = answered();

    let [first, second] = [0, 1].map(|i| after[i] - before[i]);
    [first.max(second), first.min(second)]
}

/// A read needs a majority's word that the leader still leads (thesis, 6.4). Of three nodes, the leader and one follower
/// are a majority, and a follower that asks for a read index is that one.
#[test]
fn a_leader_asks_only_one_follower_to_confirm_a_read() {
    // The other follower is asked too if the first has not answered within 2 ms.
    let quick = Scenario::new(3).without_latency();
    // Few heartbeats are then sent for their own sake.
    quick.with("--heartbeat-ms=500").with("--election-timeout-ms=5000").run(|cluster| {
        let leader = cluster.wait_leader();
        cluster.ask_until(leader, Request::put("/key/a?ack=all", "1"), 200);
        // The first read asks both, to find the quicker one.
        cluster.get(leader, "/key/a").expect(200);

        let [asked, spared] = heartbeats_during_reads(cluster, leader, leader);
        assert!(asked >= 100 && spared < 10, "reads at the leader: {asked} and {spared} heartbeats");

        let [most, _] = heartbeats_during_reads(cluster, leader, others(leader)[0]);
        assert!(most < 10, "reads at a follower: {most} heartbeats");
    });
}

/// Exercise 2 with the delay on every node: a write has the delay once, and not again for its response.
#[test]
fn a_delay_of_every_node_is_added_to_a_write_once() {
    Scenario::new(3).with("--replication-delay-ms=2000").run(|cluster| {
        let leader = cluster.wait_leader();
        let began = cluster.now();
        cluster.put(leader, "/key/a", "1").expect(200);
        let took = cluster.now() - began;
        assert!((2 * SECOND..3 * SECOND).contains(&took), "{took:?}");
    });
}

/// A follower checks that each message continues its log, so a repeated or late one does no harm (section 5.3).
#[test]
fn lost_duplicated_and_reordered_messages_change_no_outcome() {
    Scenario::lab().run(|cluster| {
        let leader = cluster.wait_leader();
        let bad = json!({"loss": 0.005, "duplicate": 0.2, "reorder": 0.1});
        for at in cluster.nodes() {
            for peer in others(at) {
                cluster.set_faults(at, peer, json!({"send": bad, "seed": at * 10 + peer}));
            }
        }

        let clients = cluster.start_clients(6);
        clients.wait_progress(200);
        for kind in ["lost", "duplicated", "reordered"] {
            cluster.expect_fault_hit(leader, kind);
        }

        cluster.heal();
        clients.finish();
    });
}

/// Cuts a follower off for so long that it needs a snapshot (section 7). The call that sends the snapshot must end,
/// with or without success. Otherwise the leader would still wait for it long after the link was healed.
fn cut_off_past_the_log(rules: Value) {
    Scenario::lab().with("--log-keep-entries=5").with("--snapshot-every-entries=20").run(move |cluster| {
        let leader = cluster.wait_leader();
        let [behind, _] = others(leader);
        cluster.set_all_faults(behind, rules.clone());
        cluster.wait_until("the follower needs a snapshot", || {
            cluster.put(leader, "/key/a", "1").expect(200);
            cluster.has_logged(leader, "sending a snapshot")
        });
        cluster.wait_until("that call has ended", || {
            cluster.has_logged(leader, "the snapshot was not installed")
                || cluster.has_logged(behind, "installed a snapshot")
        });

        cluster.expect_fault_hit(behind, "cut");
        cluster.heal();
        cluster.expect_healthy();
        cluster.wait_logged(behind, "installed a snapshot");
    });
}

#[test]
fn a_follower_whose_snapshot_is_lost_gets_it_after_the_heal() {
    cut_off_past_the_log(json!({"receive": {"cut": true}}));
}

#[test]
fn a_follower_whose_snapshot_response_is_lost_recovers_after_the_heal() {
    cut_off_past_the_log(json!({"send": {"cut": true}}));
}

/// A follower may accept one connection after the other, and respond on none. With a long timeout, the leader nearly
/// always has such a connection, which is no reason to let its log grow.
#[test]
fn the_leader_keeps_no_entries_for_a_follower_that_never_responds() {
    let short_log = Scenario::lab().with("--log-keep-entries=5").with("--snapshot-every-entries=20");
    short_log.with("--election-timeout-ms=3000").run(|cluster| {
        let leader = cluster.wait_leader();
        let [silent, _] = others(leader);
        cluster.put(leader, "/key/a?ack=all", "1").expect(200);
        cluster.set_all_faults(silent, json!({"send": {"cut": true}, "receive": {"cut": true}}));
        cluster.sleep(20 * SECOND);

        for _ in 0..50 {
            cluster.put(leader, "/key/a", "2").expect(200);
        }
        let began = cluster.now();
        cluster.wait_logged(leader, "sending a snapshot");
        let took = cluster.now() - began;
        assert!(took < 2 * SECOND, "a connection has kept the entries: {took:?}");

        cluster.heal();
        cluster.expect_healthy();
    });
}

/// The leader does not wait for this follower, but would have to as soon as the other one fails.
#[test]
fn a_follower_with_a_slow_disk_stays_less_than_a_second_behind() {
    for (writes_per_second, seconds) in [(100, 10), (1000, 3)] {
        Scenario::new(3).run(move |cluster| {
            let leader = cluster.wait_leader();
            cluster.slow_disk((leader + 1) % 3, || SECOND / 5);
            cluster.ask_until(leader, Request::put("/key/a?ack=all", "0"), 200);

            let mut writes = Vec::new();
            for _ in 0..writes_per_second * seconds {
                writes.push(cluster.begin(leader, Request::put("/key/a", "1")));
                cluster.sleep(SECOND / writes_per_second);
            }

            cluster.put(leader, "/key/a?ack=all&timeout=1s", "2").expect(200);
            for write in writes {
                write.wait().expect(200);
            }
        });
    }
}
