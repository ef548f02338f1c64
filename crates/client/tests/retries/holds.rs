//! Tests of leases that renew themselves, and of locks: the holder learns in time that it has lost them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bellwether_client::{Client, Error, LockOptions};
use tokio::time::{Instant, timeout};

use crate::mock::{Behavior, MockNode};

const TTL: Duration = Duration::from_secs(2);
/// A timeout that no test reaches by accident.
const LONG: Duration = Duration::from_secs(20);

fn ok(body: &str) -> Behavior {
    Behavior::Reply(200, body.to_owned())
}

/// A node that grants everything until `ends` is true. From then on, `renewal` answers renewals.
async fn node(ends: Arc<AtomicBool>, renewal: Behavior) -> MockNode {
    MockNode::start(move |line| {
        let has_ended = ends.load(Ordering::SeqCst);
        match line.split('?').next().unwrap_or_default() {
            "GET /status" => ok(r#"{"nodeId":"n","role":"leader","term":1,"idempotencyKeys":true}"#),
            "PUT /v1/leases/00000000000000ab" if has_ended => renewal.clone(),
            "POST /v1/leases" | "PUT /v1/leases/00000000000000ab" => ok(r#"{"lease":"ab","ttl":2}"#),
            "DELETE /v1/leases/00000000000000ab" => ok(r#"{"success":true}"#),
            "PUT /key/locks/busy/ab" => Behavior::Hang,
            "PUT /key/locks/a/ab" => ok(r#"{"success":true}"#),
            "GET /v1/keys" if has_ended => ok(r#"{"revision":13,"count":0,"more":false,"keys":[]}"#),
            "GET /v1/keys" => {
                ok(r#"{"revision":12,"count":1,"more":false,"keys":[{"key":"locks/a/ab","value":1,"createRevision":12,"revision":12}]}"#)
            }
            "GET /v1/watch" if line.contains("start=locks/a/ab&") => {
                // The connection ends, and the next one tells that the key is gone.
                ends.store(true, Ordering::SeqCst);
                let gone = r#"{"revision":13,"changes":[{"type":"delete","key":"locks/a/ab","revision":13}]}"#;
                if has_ended { Behavior::Events(format!("event: change\ndata: {gone}\n\n")) } else { Behavior::Break }
            }
            other => panic!("unexpected request: {other}"),
        }
    })
    .await
}

#[tokio::test]
async fn a_lease_is_lost_before_it_can_end_elsewhere() {
    let ends = Arc::new(AtomicBool::new(false));
    let mock = node(ends.clone(), Behavior::Hang).await;
    let client = Client::new([&mock.url]).expect("valid");
    let lease = client.keep_lease(TTL).await.expect("a lease");
    assert_eq!((lease.id().to_string().as_str(), lease.ttl()), ("00000000000000ab", TTL));
    // It outlives its time to live, because it is renewed.
    assert!(timeout(TTL * 3 / 2, lease.lost()).await.is_err());
    let renewals = mock.count("PUT");
    assert!(renewals >= 2, "{renewals} renewals");
    let began = Instant::now();
    ends.store(true, Ordering::SeqCst);
    let error = timeout(LONG, lease.lost()).await.expect("lost");
    assert!(matches!(error, Error::Lost { .. }), "{error:?}");
    assert!(began.elapsed() < TTL, "told after {:?}", began.elapsed());
    assert_eq!(lease.revoke().await, Err(error));
}

#[tokio::test]
async fn an_ended_lease_is_lost_at_its_next_renewal() {
    let missing = Behavior::Reply(404, r#"{"error":"Lease not found","code":"lease-not-found"}"#.to_owned());
    let mock = node(Arc::new(AtomicBool::new(true)), missing).await;
    let lease = Client::new([&mock.url]).expect("valid").keep_lease(TTL).await.expect("a lease");
    let error = timeout(TTL / 2, lease.lost()).await.expect("told after a third of the time");
    assert_eq!(error, Error::Lost { why: "the lease has ended".to_owned() });
}

#[tokio::test]
async fn a_holder_learns_at_once_that_its_lock_was_taken_away() {
    let mock = node(Arc::new(AtomicBool::new(false)), ok(r#"{"lease":"ab","ttl":2}"#)).await;
    let client = Client::new([&mock.url]).expect("valid");
    let lock = client.lock("a", &LockOptions { ttl: TTL, wait: None }).await.expect("a lock");
    assert_eq!(lock.fencing_token(), 12);
    let error = timeout(LONG, lock.lost()).await.expect("lost");
    assert_eq!(error, Error::Lost { why: "somebody has released it".to_owned() });
    drop(lock);
    client.settle().await;
    assert_eq!(mock.count("DELETE"), 1);
}

/// A client that gives up must not keep its place in the queue.
#[tokio::test]
async fn a_cancelled_wait_leaves_nothing_behind() {
    let mock = node(Arc::new(AtomicBool::new(false)), Behavior::Hang).await;
    let client = Client::new([&mock.url]).expect("valid");
    let options = LockOptions { ttl: TTL, wait: None };
    assert!(timeout(TTL, client.lock("busy", &options)).await.is_err());
    assert!(mock.count("PUT /v1/leases") > 0, "the lease is renewed while the client waits");
    client.settle().await;
    assert_eq!(mock.count("DELETE"), 1);
}

#[tokio::test]
async fn a_waiter_whose_turn_comes_in_a_stall_steps_back_and_goes_on_waiting() {
    let is_stalled = Arc::new(AtomicBool::new(true));
    let stalls = is_stalled.clone();
    let mock = MockNode::start(move |line| match line.split('?').next().unwrap_or_default() {
        "GET /status" => ok(r#"{"nodeId":"n","role":"leader","term":1}"#),
        "GET /v1/keys" => {
            ok(r#"{"revision":12,"count":1,"more":false,"keys":[{"key":"locks/a/ab","createRevision":12,"revision":12}]}"#)
        }
        _ => {
            let delay = if stalls.load(Ordering::SeqCst) { TTL / 2 } else { Duration::ZERO };
            Behavior::After(delay, Box::new(ok(r#"{"lease":"ab","ttl":2}"#)))
        }
    })
    .await;
    let client = Client::new([&mock.url]).expect("valid");
    let mut waiter = std::pin::pin!(client.lock("a", &LockOptions { ttl: TTL, wait: None }));
    let began = Instant::now();
    while mock.count("DELETE") == 0 {
        assert!(began.elapsed() < LONG, "it blocks the queue");
        timeout(TTL / 10, &mut waiter).await.expect_err("it could not keep the lock");
    }

    is_stalled.store(false, Ordering::SeqCst);
    assert_eq!(timeout(LONG, waiter).await.expect("in time").expect("acquired").fencing_token(), 12);
}
