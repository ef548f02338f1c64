//! Tests which requests the client repeats, and which it must never repeat.

mod holds;
mod mock;
mod watches;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Condition, Error, ReadOptions, Value, WriteOptions, Written};
use mock::{Behavior, MockNode, closed_port};

const DONE: &str = r#"{"success":true,"key":"k","value":1,"leaderId":"node-1","revision":7}"#;

fn status(role: &str) -> Behavior {
    let body =
        format!(r#"{{"nodeId":"n","role":"{role}","term":1,"leaderId":null,"totalKeys":0,"keys":[]}}"#);
    Behavior::Reply(200, body)
}

/// A node that leads, and reacts to every write with `behavior`.
async fn leader(behavior: Behavior) -> MockNode {
    MockNode::start(
        move |line| if line.starts_with("GET /status") { status("leader") } else { behavior.clone() },
    )
    .await
}

fn refusal(leader_url: Option<&str>) -> Behavior {
    let url = leader_url.map_or("null".to_owned(), |url| format!("\"{url}\""));
    let body = r#"{"error":"Not the leader","currentRole":"follower","leaderId":null,"outcome":"not_applied","leaderUrl":"#;
    Behavior::Reply(503, format!("{body}{url}}}"))
}

async fn put(client: &Client, timeout: Duration) -> Result<Written, Error> {
    let options = WriteOptions { timeout, ..Default::default() };
    client.put("k", Value::json("1").expect("JSON"), &options).await
}

/// A timeout that no test reaches by accident.
const LONG: Duration = Duration::from_secs(20);
/// A timeout for tests that wait for the deadline itself.
const SHORT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn after_an_unanswered_call_the_next_one_goes_to_another_node() {
    let (broken, ready) =
        (leader(Behavior::Break).await, leader(Behavior::Reply(200, "{}".to_owned())).await);
    let client = Client::new([&broken.url, &ready.url]).expect("valid");
    for _ in 0..3 {
        let outcome = Admin::RotateKey.perform(&client).await;
        assert!(matches!(outcome, Ok(()) | Err(Error::Unknown { .. })), "{outcome:?}");
    }
    assert!(ready.count("POST") >= 2, "{:?}", broken.seen());
}

#[tokio::test]
async fn a_read_reports_a_refusal_rather_than_a_retry_that_its_deadline_has_cut_short() {
    let reads = AtomicUsize::new(0);
    let mock = MockNode::start(move |line| match line.starts_with("GET /key") {
        true if reads.fetch_add(1, Ordering::SeqCst) == 0 => refusal(None),
        true => Behavior::Hang,
        false => status("follower"),
    })
    .await;
    let options = ReadOptions { timeout: Duration::from_millis(250), ..ReadOptions::default() };
    let outcome = Client::new([&mock.url]).expect("valid").get("k", &options).await;
    assert!(matches!(outcome, Err(Error::NoLeader { .. })), "{outcome:?}");
}

#[tokio::test]
async fn an_operator_s_read_moves_on_from_a_node_that_is_not_ready() {
    let (joining, ready) = (leader(refusal(None)).await, leader(Behavior::Reply(200, "{}".to_owned())).await);
    let client = Client::new([&joining.url, &ready.url]).expect("valid");
    Admin::Members.perform(&client).await.expect("the second node answers");
    let alone = Admin::Members.perform(&Client::new([&joining.url]).expect("valid")).await;
    assert!(matches!(alone, Err(Error::NoLeader { .. })), "{alone:?}");
}

#[tokio::test]
async fn a_write_goes_to_the_node_that_says_it_leads() {
    let follower = MockNode::start(|_| status("follower")).await;
    let leader = leader(Behavior::Reply(200, DONE.to_owned())).await;
    let client = Client::new([&follower.url, &leader.url]).expect("valid");
    let written = put(&client, LONG).await.expect("done");
    assert_eq!(
        written,
        Written { revision: Some(7), leader: Some("node-1".to_owned()), lease: None, is_replay: false }
    );
    assert_eq!((follower.count("PUT"), leader.count("PUT")), (0, 1));
    assert!(leader.seen().iter().any(|line| line.starts_with("PUT /key/k?timeout=")));
}

#[tokio::test]
async fn a_paused_node_does_not_hold_up_a_write() {
    let paused = MockNode::start(|_| Behavior::Hang).await;
    let leader = leader(Behavior::Reply(200, DONE.to_owned())).await;
    let client = Client::new([&paused.url, &leader.url]).expect("valid");
    put(&client, SHORT).await.expect("done well before the paused node's silence counts");
}

#[tokio::test]
async fn a_refusal_that_names_the_leader_is_followed() {
    let new = leader(Behavior::Reply(200, DONE.to_owned())).await;
    let old = leader(refusal(Some(&new.url))).await;
    let client = Client::new([&old.url]).expect("valid");
    put(&client, LONG).await.expect("done");
    put(&client, LONG).await.expect("done");
    assert_eq!((old.count("PUT"), new.count("PUT")), (1, 2), "the new leader is remembered");
}

#[tokio::test]
async fn a_write_that_was_not_applied_is_tried_until_somebody_takes_it() {
    let refusals = Arc::new(AtomicUsize::new(3));
    let mock = MockNode::start(move |line| {
        if line.starts_with("GET") {
            return status("leader");
        }
        let left = refusals.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1));
        if left.is_ok() { refusal(None) } else { Behavior::Reply(200, DONE.to_owned()) }
    })
    .await;
    put(&Client::new([&mock.url]).expect("valid"), LONG).await.expect("done at last");
    assert_eq!(mock.count("PUT"), 4);
}

#[tokio::test]
async fn a_write_whose_outcome_is_unknown_is_never_sent_twice() {
    let error = |status, body: &str| Behavior::Reply(status, body.to_owned());
    for behavior in [
        Behavior::Break,
        error(503, r#"{"error":"timed out","outcome":"unknown"}"#),
        error(503, r#"{"error":"Not the leader"}"#),
        error(503, "<html>a proxy's words</html>"),
        error(500, r#"{"error":"oops"}"#),
        error(504, r#"{"error":"late","outcome":"unknown"}"#),
        error(408, ""),
    ] {
        let mock = leader(behavior.clone()).await;
        let spare = leader(Behavior::Reply(200, DONE.to_owned())).await;
        let client = Client::new([&mock.url]).expect("valid");
        let outcome = put(&client, LONG).await;
        assert!(matches!(outcome, Err(Error::Unknown { .. })), "{behavior:?}: {outcome:?}");
        assert_eq!((mock.count("PUT"), spare.count("PUT")), (1, 0), "{behavior:?}");
    }
}

#[tokio::test]
async fn a_leader_that_never_answers_leaves_the_outcome_unknown() {
    let mock = leader(Behavior::Hang).await;
    let outcome = put(&Client::new([&mock.url]).expect("valid"), SHORT).await;
    assert!(matches!(outcome, Err(Error::Unknown { .. })), "{outcome:?}");
    assert!(outcome.is_err_and(|error| error.is_outcome_unknown() && !error.is_safe_to_retry()));
    assert_eq!(mock.count("PUT"), 1);
}

#[tokio::test]
async fn a_remembered_leader_that_is_gone_is_looked_for_again() {
    let gone = closed_port().await;
    let refused = Arc::new(AtomicUsize::new(0));
    let mock = MockNode::start(move |line| match line.starts_with("GET") {
        true => status("leader"),
        // The first refusal names a node that is gone. After that, this node leads.
        false if refused.fetch_add(1, Ordering::SeqCst) == 0 => refusal(Some(&gone)),
        false => Behavior::Reply(200, DONE.to_owned()),
    })
    .await;
    put(&Client::new([&mock.url]).expect("valid"), LONG).await.expect("done");
    assert_eq!(mock.count("PUT"), 2);
}

/// The leader's name works only among the nodes, as in containers.
#[tokio::test]
async fn a_leader_that_only_the_nodes_can_reach_gets_the_write_from_them() {
    let leader = closed_port().await;
    let follower = MockNode::start(move |line| match line.starts_with("GET") {
        true => Behavior::Reply(
            200,
            format!(r#"{{"nodeId":"n","role":"follower","term":1,"leaderId":"l","leaderUrl":"{leader}"}}"#),
        ),
        false => Behavior::Reply(200, DONE.to_owned()),
    })
    .await;
    let client = Client::new([&follower.url]).expect("valid");
    put(&client, LONG).await.expect("forwarded");
    put(&client, LONG).await.expect("forwarded");
    let puts: Vec<_> = follower.seen().into_iter().filter(|line| line.starts_with("PUT")).collect();
    assert!(puts.len() == 2 && puts.iter().all(|line| line.contains("&forward=true")), "{puts:?}");
}

#[tokio::test]
async fn a_cluster_without_a_leader_says_why() {
    let body = r#"{"nodeId":"n","role":"follower","term":1,"leaderId":null,"notReady":"no quorum: 1 of 3"}"#;
    let follower = MockNode::start(move |_| Behavior::Reply(200, body.to_owned())).await;
    let client = Client::new([closed_port().await, follower.url.clone()]).expect("valid");
    let told = put(&client, SHORT).await.expect_err("nobody leads").to_string();
    assert_eq!(told, "no leader: n says: no quorum: 1 of 3");
}

#[tokio::test]
async fn no_leader_and_unreachable_are_different_errors() {
    let follower = MockNode::start(|_| status("follower")).await;
    let outcome = put(&Client::new([&follower.url]).expect("valid"), SHORT).await;
    assert!(matches!(outcome, Err(Error::NoLeader { .. })), "{outcome:?}");
    assert_eq!(follower.count("PUT"), 0);
    let client = Client::new([closed_port().await, closed_port().await]).expect("valid");
    let outcome = put(&client, LONG).await;
    assert!(matches!(outcome, Err(Error::Unreachable { .. })), "{outcome:?}");
    let outcome = client.get("k", &ReadOptions::default()).await;
    assert!(matches!(outcome, Err(Error::Unreachable { .. })), "{outcome:?}");
}

#[tokio::test]
async fn final_responses_are_not_retried() {
    let reply = |status, body: &str| Behavior::Reply(status, body.to_owned());
    type Expected = fn(&Error) -> bool;
    let cases: [(Behavior, Expected); 3] = [
        (reply(412, r#"{"error":"Precondition failed"}"#), |e| matches!(e, Error::PreconditionFailed { .. })),
        (reply(400, r#"{"error":"Invalid JSON","hint":"h"}"#), |e| e.hint() == Some("h")),
        (reply(401, "{}"), |e| matches!(e, Error::Unauthenticated { .. })),
    ];
    for (behavior, expected) in cases {
        let mock = leader(behavior.clone()).await;
        let client = Client::new([&mock.url]).expect("valid");
        let options = WriteOptions { condition: Condition::IfAbsent, ..Default::default() };
        let error = client.put("k", Value::string("v"), &options).await.expect_err("refused");
        assert!(expected(&error), "{behavior:?}: {error:?}");
        assert_eq!(mock.count("PUT"), 1);
    }
    let mock = leader(reply(404, r#"{"error":"Key not found","key":"k"}"#)).await;
    let client = Client::new([&mock.url]).expect("valid");
    assert_eq!(client.delete("k", &WriteOptions::default()).await, Ok(None));
    assert_eq!(client.get("k", &ReadOptions::default()).await, Ok(None));
}

#[tokio::test]
async fn a_read_goes_on_to_the_next_node_whatever_happened_to_the_first() {
    let value = r#"{"key":"k","value":1.00,"nodeRole":"follower"}"#;
    for behavior in [Behavior::Break, Behavior::Hang, refusal(None)] {
        let bad = MockNode::start(move |_| behavior.clone()).await;
        let good = MockNode::start(move |_| Behavior::Reply(200, value.to_owned())).await;
        let client = Client::new([closed_port().await, bad.url.clone(), good.url.clone()]).expect("valid");
        let options = ReadOptions { timeout: Duration::from_secs(2), ..Default::default() };
        let entry = client.get("k", &options).await.expect("read").expect("there");
        assert_eq!((entry.value, entry.revision), (Value::Json("1.00".to_owned()), Some(7)));
        assert_eq!(entry.revision, Some(7));
        client.get("k", &options).await.expect("read");
        assert_eq!((bad.count("GET /key"), good.count("GET /key")), (1, 2), "the node that answered is kept");
    }
}

/// A leader that remembers idempotency keys. `behavior` gets the number of the write, from 1 on.
async fn idempotent_leader(behavior: impl Fn(usize) -> Behavior + Send + Sync + 'static) -> MockNode {
    let writes = AtomicUsize::new(0);
    MockNode::start(move |line| match line.starts_with("GET /status") {
        true => Behavior::Reply(
            200,
            r#"{"nodeId":"n","role":"leader","term":1,"idempotencyKeys":true}"#.to_owned(),
        ),
        false => behavior(writes.fetch_add(1, Ordering::SeqCst) + 1),
    })
    .await
}

#[tokio::test]
async fn an_unknown_write_is_repeated_if_the_cluster_recognises_it() {
    let mock = idempotent_leader(|write| match write {
        1 => Behavior::Break,
        2 => Behavior::Reply(504, r#"{"error":"late","outcome":"unknown"}"#.to_owned()),
        _ => Behavior::Reply(200, DONE.to_owned()),
    })
    .await;
    let client = Client::new([&mock.url]).expect("valid");
    put(&client, LONG).await.expect("done");
    put(&client, LONG).await.expect("done");
    let keys = mock.headers("PUT", "idempotency-key");
    assert_eq!(keys.len(), 4, "{keys:?}");
    assert!(keys[0] == keys[1] && keys[1] == keys[2] && keys[2] != keys[3], "{keys:?}");
}

/// The first attempt may still take effect, whatever the responses to the retries say.
#[tokio::test]
async fn a_refusal_after_an_unknown_outcome_proves_nothing() {
    for refusal in [refusal(None), Behavior::Reply(401, "{}".to_owned())] {
        let mock =
            idempotent_leader(move |write| if write == 1 { Behavior::Break } else { refusal.clone() }).await;
        let outcome = put(&Client::new([&mock.url]).expect("valid"), SHORT).await;
        assert!(matches!(outcome, Err(Error::Unknown { .. })), "{outcome:?}");
        assert!(mock.count("PUT") > 1);
    }
    // This response comes from the replicated log, which recognises the duplicate.
    let failed = r#"{"error":"Precondition failed","outcome":"not_applied"}"#;
    let mock = idempotent_leader(move |write| match write {
        1 => Behavior::Break,
        _ => Behavior::Reply(412, failed.to_owned()),
    })
    .await;
    let outcome = put(&Client::new([&mock.url]).expect("valid"), LONG).await;
    assert!(matches!(outcome, Err(Error::PreconditionFailed { .. })), "{outcome:?}");
}

#[tokio::test]
async fn a_paused_leader_leaves_time_for_the_next_one() {
    let mock =
        idempotent_leader(
            |write| if write == 1 { Behavior::Hang } else { Behavior::Reply(200, DONE.to_owned()) },
        )
        .await;
    put(&Client::new([&mock.url]).expect("valid"), Duration::from_secs(4)).await.expect("done");
    assert_eq!(mock.count("PUT"), 2);
}

#[tokio::test]
async fn a_key_is_added_only_for_a_cluster_that_remembers_it() {
    let options = WriteOptions { idempotency_key: Some("order-7".to_owned()), ..Default::default() };
    let mock = idempotent_leader(|_| Behavior::Reply(200, DONE.to_owned())).await;
    let client = Client::new([&mock.url]).expect("valid");
    client.put("k", Value::string("v"), &options).await.expect("done");
    assert_eq!(mock.headers("PUT", "idempotency-key"), ["order-7"]);

    let old = leader(Behavior::Reply(200, DONE.to_owned())).await;
    let client = Client::new([&old.url]).expect("valid");
    put(&client, LONG).await.expect("done");
    assert!(old.headers("PUT", "idempotency-key").is_empty());
}

#[tokio::test]
async fn a_download_tries_the_next_node_unless_the_request_itself_is_refused() {
    let refusing = |status| MockNode::start(move |_| Behavior::Reply(status, r#"{"error":"no"}"#.to_owned()));
    let (unavailable, strict) = (refusing(503).await, refusing(401).await);
    let healthy = MockNode::start(|_| Behavior::Reply(200, "data".to_owned())).await;
    let download = async |first: &MockNode| {
        Client::new([&first.url, &healthy.url]).expect("valid").download("/v1/snapshot").await.is_ok()
    };
    assert!(download(&unavailable).await && !download(&strict).await);
    assert_eq!(healthy.count("GET /v1/snapshot"), 1);
}

#[tokio::test]
async fn a_request_may_take_more_than_its_share_of_the_timeout() {
    let slowly = |behavior| Behavior::After(Duration::from_secs(3), Box::new(behavior));
    let slow = || idempotent_leader(move |_| slowly(Behavior::Reply(200, DONE.to_owned())));
    let client = Client::new([slow().await.url, slow().await.url]).expect("valid");
    let refusing =
        idempotent_leader(move |write| if write == 1 { slowly(refusal(None)) } else { refusal(None) }).await;
    let refusing = Client::new([refusing.url]).expect("valid");

    let options = ReadOptions::default();
    let (written, read, refused) = tokio::join!(
        put(&client, options.timeout),
        client.get("k", &options),
        put(&refusing, options.timeout)
    );
    assert!(written.is_ok() && read.is_ok(), "{written:?} {read:?}");
    assert!(
        refused.as_ref().is_err_and(Error::is_safe_to_retry),
        "a late refusal leaves no doubt: {refused:?}"
    );
}

#[tokio::test]
async fn a_slow_status_is_awaited() {
    let slow = MockNode::start(|line| match line.starts_with("GET /status") {
        true => Behavior::After(Duration::from_millis(1500), Box::new(status("leader"))),
        false => Behavior::Reply(200, DONE.to_owned()),
    })
    .await;
    let leaderless = MockNode::start(|_| status("follower")).await;
    put(&Client::new([&leaderless.url, &slow.url]).expect("valid"), LONG).await.expect("done");
    assert_eq!(slow.count("PUT"), 1);
}

#[tokio::test]
async fn a_slow_node_is_awaited_only_until_another_reports_a_silent_member() {
    const REPORT: &str =
        r#"{"nodeId":"n","role":"leader","term":1,"totalKeys":0,"keys":[],"silentMembers":["m"]}"#;
    const DELAY: Duration = Duration::from_millis(2200);
    let slow = MockNode::start(|_| Behavior::After(DELAY, Box::new(status("follower")))).await;
    let rechecks =
        [(status("leader"), true), (Behavior::Break, true), (Behavior::Reply(200, REPORT.to_owned()), false)];
    for (recheck, is_awaited) in rechecks {
        let requests = AtomicUsize::new(0);
        let witness = MockNode::start(move |_| match requests.fetch_add(1, Ordering::SeqCst) {
            0 => status("leader"),
            _ => recheck.clone(),
        })
        .await;

        let client = Client::new([&witness.url, &slow.url]).expect("valid");
        let (statuses, latency) = client.status_with_slow_nodes().await;
        assert_eq!((statuses[0].1.is_ok(), statuses[1].1.is_ok()), (true, is_awaited), "{statuses:?}");
        assert_eq!(latency >= DELAY, is_awaited, "{latency:?}");
    }
}

#[tokio::test]
async fn silence_is_not_called_no_leader_and_hides_no_other_error() {
    let frozen = MockNode::start(|_| Behavior::Hang).await;
    let client = Client::new([&frozen.url, &closed_port().await]).expect("valid");
    let error = put(&client, SHORT).await.expect_err("nobody responds");
    let message = error.to_string();
    assert!(matches!(error, Error::NotSent { .. }), "the kind decides the exit code: {error:?}");
    assert!(message.contains("refused") && !message.contains("no leader"), "{message}");
}
