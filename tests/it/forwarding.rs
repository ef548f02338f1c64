//! Writes and reads at nodes that do not lead.

use serde_json::json;

use crate::support::{Cluster, LONGER_ELECTION_TIMEOUT, Request, WAIT_TIMEOUT};

const ROUNDS: usize = 100;

/// A write that a node has acknowledged must be visible to the next read on the same node.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_through_a_follower_is_visible_once_acknowledged() {
    let cluster = Cluster::started(3, &[]).await;
    let follower = (cluster.wait_leader().await + 1) % 3;
    for round in 0..ROUNDS {
        let written = cluster.put(follower, "/key/a?forward=true", &round.to_string()).await.expect(200);
        let read = cluster.get(follower, "/key/a").await;
        assert_eq!(read.etag(), written.etag(), "round {round}");
        read.expect_json(200, json!({"value": round}));
    }
}

/// Many concurrent requests to all nodes, as etcd's clients send them.
#[tokio::test(flavor = "multi_thread")]
async fn batched_writes_each_get_their_own_response() {
    let cluster = std::sync::Arc::new(Cluster::started(3, &[]).await);
    let leader = cluster.wait_leader().await;
    let writes = (0..ROUNDS).map(|number| {
        let cluster = cluster.clone();
        tokio::spawn(async move {
            let node = (leader + 1 + number % 2) % 3;
            let key = format!("/key/k{number}?forward=true");
            // The condition refuses every second write, and must not affect the others.
            let write = Request::put(key, number.to_string()).header("if-none-match", "*");
            let first = cluster.ask(node, write.clone()).await.expect(200);
            cluster.ask(node, write).await.expect(412);
            let read = cluster.get(node, &format!("/key/k{number}")).await;
            assert_eq!(read.etag(), first.etag());
            read.expect_json(200, json!({"value": number}));
        })
    });
    for write in writes.collect::<Vec<_>>() {
        write.await.expect("no panic");
    }
    cluster.wait_equal_hashes().await;
}

/// Until its election timeout is over, a follower forwards to a leader that has ended.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_forward_gets_no_hint_to_forward() {
    let cluster = Cluster::started(3, &[LONGER_ELECTION_TIMEOUT, ("EARLY_ELECTION", "false")]).await;
    let leader = cluster.wait_leader().await;
    let follower = (leader + 1) % 3;
    let plain = cluster.put(follower, "/key/a", "1").await.expect(503).json();
    assert_eq!(plain["hint"], "send the request to leaderUrl, or add ?forward=true or ?redirect=true");

    cluster.kill9(leader);
    let refusal = cluster.send_until(follower, Request::put("/key/a?forward=true", "1"), 503).await.json();
    assert_eq!((&refusal["code"], &refusal["outcome"]), (&json!("not-leader"), &json!("not_applied")));
    assert_eq!(refusal["hint"], "the leader has just changed or does not answer; retry in about a second");
}

/// Limit of attempts. On a busy machine, an election may take longer than a read waits for a quorum, or
/// happen before the leader is paused.
const ATTEMPTS: usize = 5;

/// A forwarded request must not wait for a node that no longer leads, however long its timeout is.
#[tokio::test(flavor = "multi_thread")]
async fn forwarded_requests_complete_when_the_leader_changes() {
    let mut attempts = 0;
    while let Err(why) = both_are_answered_when_the_leader_changes().await {
        attempts += 1;
        assert!(attempts < ATTEMPTS, "{why}");
    }
}

/// Expects that the outcome of the write is unknown, and that the next leader answers the read. Otherwise returns the
/// actual responses.
async fn both_are_answered_when_the_leader_changes() -> Result<(), String> {
    let cluster = Cluster::started(3, &[]).await;
    let old = cluster.wait_leader().await;
    let follower = (old + 1) % 3;
    let first = cluster.put(follower, "/key/a?forward=true", "1").await;
    if first.status != 200 {
        return Err(first.text());
    }
    cluster.pause(old);
    let ask = |request: Request| tokio::spawn(request.timeout(WAIT_TIMEOUT * 3).send(cluster.port(follower)));
    let write = ask(Request::put("/key/a?forward=true&timeout=60s", "2"));
    let read = ask(Request::get("/key/a?consistency=linearizable&timeout=60s"));
    let write = write.await.expect("no panic").expect("answered");
    let read = read.await.expect("no panic").expect("answered");
    cluster.resume(old);
    cluster.wait_leader().await;
    cluster.wait_equal_hashes().await;
    match write.status == 504 && write.text().contains("the leader changed") && read.status == 200 {
        true => Ok(()),
        false => Err(format!("{}\n{}", write.text(), read.text())),
    }
}
