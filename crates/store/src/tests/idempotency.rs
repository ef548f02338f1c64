//! Tests of idempotency keys: a repeated command takes effect once, whatever happens in between.

use super::*;
use crate::state::responses::{MAX_RESPONSES, RESPONSE_TTL_MS};
use bellwether_base::proto::log::{AlarmKind, SetAlarm};

fn replayed(first: &Reply) -> Reply {
    Reply::Replayed(Box::new(first.clone()))
}

fn value(fixture: &Fixture, key: &[u8]) -> Bytes {
    fixture.store.get(key, None).expect("readable").expect("a key").value
}

#[tokio::test]
async fn both_attempts_in_one_entry_take_effect_once() {
    let mut fixture = Fixture::new();
    let add = || keyed(1, 1, increment("n", 5));
    let replies = fixture.apply(vec![add(), add(), increment("n", 1)]);
    assert_eq!(
        replies[0],
        Reply::Incremented(Incremented { revision: 2, create_revision: 2, version: 1, value: 5 })
    );
    assert_eq!(replies[1], replayed(&replies[0]));
    assert_eq!(value(&fixture, b"n"), "6");
}

#[tokio::test]
async fn a_response_survives_flushes_restarts_checkpoints_and_snapshots() {
    let mut fixture = Fixture::new();
    let add = || keyed(1, 1, increment("n", 1));
    let first = fixture.apply_one(add());
    fixture.flush_all().await;
    assert_eq!(fixture.apply_one(add()), replayed(&first), "flushed");
    fixture.flush_all().await;
    fixture.store.checkpoint().await.expect("a checkpoint");
    fixture = fixture.crash();
    assert_eq!(fixture.apply_one(add()), replayed(&first), "restarted");
    fixture.flush_all().await;
    fixture.store.shrink().await.expect("a smaller file");
    assert_eq!(fixture.apply_one(add()), replayed(&first), "in a new file");
    fixture.flush_all().await;
    let mut other = Fixture::new();
    snapshots::copy(&fixture.store, &other.store).await;
    other.next = fixture.next;
    assert_eq!(other.apply_one(add()), replayed(&first), "on another member");
    assert_eq!(value(&other, b"n"), "1");
}

#[tokio::test]
async fn a_key_belongs_to_one_command() {
    let mut fixture = Fixture::new();
    fixture.apply_one(keyed(1, 1, put("a", "1")));
    let other = fixture.apply_one(keyed(1, 2, put("a", "2")));
    assert_eq!(other, Reply::Refused { why: Refusal::IdempotencyKeyReused });
    assert_eq!(value(&fixture, b"a"), "1");
}

#[tokio::test]
async fn a_failed_precondition_is_replayed_too() {
    let mut fixture = Fixture::new();
    let create_after = || keyed(1, 1, when(Is::Exists(true), put("a", "late")));
    let failed = fixture.apply_one(create_after());
    assert_eq!(failed, Reply::PreconditionFailed { current: None, revision: 1 });
    fixture.apply_one(put("a", "1"));
    assert_eq!(fixture.apply_one(create_after()), replayed(&failed), "though the condition holds now");
    assert_eq!(value(&fixture, b"a"), "1");
}

#[tokio::test]
async fn a_refusal_by_an_alarm_is_not_stored() {
    let mut fixture = Fixture::new();
    let alarm =
        |raised| Command::from(Op::SetAlarm(SetAlarm { member: 1, kind: AlarmKind::NoSpace.into(), raised }));
    let first = fixture.apply_one(keyed(1, 1, put("a", "1")));
    fixture.apply_one(alarm(true));
    let refused = Reply::Refused { why: Refusal::Alarm(AlarmKind::NoSpace) };
    assert_eq!(fixture.apply_one(keyed(2, 2, put("b", "1"))), refused);
    assert_eq!(fixture.apply_one(keyed(1, 1, put("a", "1"))), replayed(&first), "it was made before");
    fixture.apply_one(alarm(false));
    assert!(matches!(fixture.apply_one(keyed(2, 2, put("b", "1"))), Reply::Put(_)));
}

#[tokio::test]
async fn responses_are_evicted_by_age_and_by_count() {
    let mut fixture = Fixture::new();
    fixture.apply_one(keyed(1, 1, increment("n", 1)));
    while lease_clock_ms(fixture.next) < RESPONSE_TTL_MS {
        assert!(matches!(fixture.apply_one(keyed(1, 1, increment("n", 1))), Reply::Replayed(_)));
    }
    assert!(matches!(
        fixture.apply_one(keyed(1, 1, increment("n", 1))),
        Reply::Incremented(Incremented { value: 2, .. })
    ));
    let with_the_first = |key| [keyed(key, 1, increment("n", 1)), keyed(1, 1, increment("m", 1))];
    fixture.apply((2..=MAX_RESPONSES as u8).flat_map(with_the_first).collect());
    assert_eq!(fixture.store.get(b"m", None), Ok(None), "the newest ones are known");
    fixture.apply(with_the_first(100).to_vec());
    assert_eq!(value(&fixture, b"m"), "1", "a newer one has taken its place");
    // Only the responses that are known remain in the database.
    fixture.flush_all().await;
    let stored = fixture.store.inner.shared.state.read().view.responses_from(0).expect("readable").count();
    assert_eq!(stored, MAX_RESPONSES);
}

#[tokio::test]
async fn a_long_response_is_not_stored_and_its_retry_says_so() {
    let mut fixture = Fixture::new();
    fixture.apply_one(put("a", "long ".repeat(100)));
    let first = fixture.apply_one(keyed(1, 1, put("a", "2")));
    assert!(matches!(first, Reply::Put(PutDone { previous: Some(_), .. })), "{first:?}");
    let too_long = Reply::Refused { why: Refusal::AnswerTooLong { revision: 3 } };
    assert_eq!(fixture.apply_one(keyed(1, 1, put("a", "2"))), replayed(&too_long));
    assert_eq!(fixture.store.revision(), 3);
}

/// A member that applied the command as a follower can be asked for the response later.
#[tokio::test]
async fn a_follower_stores_the_whole_response() {
    let (mut leader, mut follower) = (Fixture::new(), Fixture::new());
    let change = || keyed(1, 1, put("a", "2"));
    let mut first = None;
    for (fixture, needs_replies) in [(&mut leader, true), (&mut follower, false)] {
        fixture.apply_one(put("a", "1"));
        let at = fixture.next_id();
        let replies =
            fixture.store.apply(at, &batch(at.index, vec![change()]), needs_replies).expect("applies");
        first = first.or(replies.into_iter().next());
    }
    let first = first.expect("a reply");
    assert!(matches!(&first, Reply::Put(PutDone { previous: Some(_), .. })));
    assert_eq!(follower.apply_one(change()), replayed(&first));
}

#[tokio::test]
async fn replicas_with_other_responses_have_another_hash() {
    let hash = |key| {
        let mut fixture = Fixture::new();
        fixture.apply_one(keyed(key, 1, put("a", "1")));
        fixture.store.state_hash().expect("hashes")
    };
    assert_eq!(hash(1), hash(1));
    assert_ne!(hash(1), hash(2));
}

#[tokio::test]
async fn increments_need_an_integer_and_room_for_the_sum() {
    let mut fixture = Fixture::new();
    let refused = |why| Reply::Refused { why };
    for (held, by, expected) in [
        ("7", -9, Ok("-2")),
        (" 7\n", 1, Ok("8")),
        ("9223372036854775806", 1, Ok("9223372036854775807")),
        ("9223372036854775807", 1, Err(Refusal::IntegerOverflow)),
        ("9223372036854775808", 1, Err(Refusal::NoInteger)),
        ("1.5", 1, Err(Refusal::NoInteger)),
        ("\"7\"", 1, Err(Refusal::NoInteger)),
        ("", 1, Err(Refusal::NoInteger)),
    ] {
        fixture.apply_one(put("n", held));
        let revision = fixture.store.revision();
        let reply = fixture.apply_one(increment("n", by));
        match expected {
            Ok(sum) => assert_eq!(value(&fixture, b"n"), sum),
            Err(why) => {
                assert_eq!((reply, fixture.store.revision()), (refused(why), revision), "{held:?}");
            }
        }
    }
}

#[tokio::test]
async fn an_increment_keeps_the_lease_and_obeys_its_condition() {
    let mut fixture = Fixture::new();
    fixture.apply_one(grant(7, 60));
    let put = Put { key: "n".into(), value: "1".into(), lease: 7, ..Put::default() };
    fixture.apply_one(Command::from(Op::Put(put)));
    let failed = fixture.apply_one(when(Is::Exists(false), increment("n", 1)));
    assert_eq!(failed, Reply::PreconditionFailed { current: Some(2), revision: 2 });
    let done = fixture.apply_one(when(Is::ModRevision(2), increment("n", 1)));
    assert_eq!(
        done,
        Reply::Incremented(Incremented { revision: 3, create_revision: 2, version: 2, value: 2 })
    );
    assert_eq!(fixture.store.get(b"n", None).expect("readable").expect("there").lease, 7);
}
