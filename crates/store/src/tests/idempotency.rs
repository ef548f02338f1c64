//! Tests of idempotency keys: a repeated command takes effect once, whatever happens in between.

use super::*;
use crate::idempotency::{MOST_ANSWERS, REMEMBERED_MS};
use bellwether_base::proto::log::{AlarmKind, SetAlarm};

fn replayed(first: &Reply) -> Reply {
    Reply::Replayed(Box::new(first.clone()))
}

fn value(bench: &Bench, key: &[u8]) -> Bytes {
    bench.store.get(key, None).expect("readable").expect("a key").value
}

#[tokio::test]
async fn both_attempts_in_one_entry_take_effect_once() {
    let mut bench = Bench::new();
    let add = || keyed(1, 1, increment("n", 5));
    let replies = bench.apply(vec![add(), add(), increment("n", 1)]);
    assert_eq!(
        replies[0],
        Reply::Incremented(Incremented { revision: 2, create_revision: 2, version: 1, value: 5 })
    );
    assert_eq!(replies[1], replayed(&replies[0]));
    assert_eq!(value(&bench, b"n"), "6");
}

#[tokio::test]
async fn an_answer_survives_flushes_restarts_checkpoints_and_snapshots() {
    let mut bench = Bench::new();
    let add = || keyed(1, 1, increment("n", 1));
    let first = bench.apply_one(add());
    bench.flush_all().await;
    assert_eq!(bench.apply_one(add()), replayed(&first), "flushed");
    bench.flush_all().await;
    bench.store.checkpoint().await.expect("a checkpoint");
    bench = bench.crash();
    assert_eq!(bench.apply_one(add()), replayed(&first), "restarted");
    bench.flush_all().await;
    bench.store.shrink().await.expect("a smaller file");
    assert_eq!(bench.apply_one(add()), replayed(&first), "in a new file");
    bench.flush_all().await;
    let mut other = Bench::new();
    snapshots::copy(&bench.store, &other.store).await;
    other.next = bench.next;
    assert_eq!(other.apply_one(add()), replayed(&first), "on another member");
    assert_eq!(value(&other, b"n"), "1");
}

#[tokio::test]
async fn a_key_belongs_to_one_command() {
    let mut bench = Bench::new();
    bench.apply_one(keyed(1, 1, put("a", "1")));
    let other = bench.apply_one(keyed(1, 2, put("a", "2")));
    assert_eq!(other, Reply::Refused { why: Refusal::IdempotencyKeyReused });
    assert_eq!(value(&bench, b"a"), "1");
}

#[tokio::test]
async fn a_refusal_is_an_answer_too() {
    let mut bench = Bench::new();
    let create_after = || keyed(1, 1, when(Is::Exists(true), put("a", "late")));
    let failed = bench.apply_one(create_after());
    assert_eq!(failed, Reply::PreconditionFailed { current: None, revision: 1 });
    bench.apply_one(put("a", "1"));
    assert_eq!(bench.apply_one(create_after()), replayed(&failed), "though the condition holds now");
    assert_eq!(value(&bench, b"a"), "1");
}

#[tokio::test]
async fn an_alarm_is_no_answer() {
    let mut bench = Bench::new();
    let alarm =
        |raised| Command::from(Op::SetAlarm(SetAlarm { member: 1, kind: AlarmKind::NoSpace.into(), raised }));
    let first = bench.apply_one(keyed(1, 1, put("a", "1")));
    bench.apply_one(alarm(true));
    let refused = Reply::Refused { why: Refusal::Alarm(AlarmKind::NoSpace) };
    assert_eq!(bench.apply_one(keyed(2, 2, put("b", "1"))), refused);
    assert_eq!(bench.apply_one(keyed(1, 1, put("a", "1"))), replayed(&first), "it was made before");
    bench.apply_one(alarm(false));
    assert!(matches!(bench.apply_one(keyed(2, 2, put("b", "1"))), Reply::Put(_)));
}

#[tokio::test]
async fn answers_are_forgotten_by_age_and_by_number() {
    let mut bench = Bench::new();
    bench.apply_one(keyed(1, 1, increment("n", 1)));
    while lease_clock_ms(bench.next) < REMEMBERED_MS {
        assert!(matches!(bench.apply_one(keyed(1, 1, increment("n", 1))), Reply::Replayed(_)));
    }
    assert!(matches!(
        bench.apply_one(keyed(1, 1, increment("n", 1))),
        Reply::Incremented(Incremented { value: 2, .. })
    ));
    let with_the_first = |key| [keyed(key, 1, increment("n", 1)), keyed(1, 1, increment("m", 1))];
    bench.apply((2..=MOST_ANSWERS as u8).flat_map(with_the_first).collect());
    assert_eq!(bench.store.get(b"m", None), Ok(None), "the newest ones are known");
    bench.apply(with_the_first(100).to_vec());
    assert_eq!(value(&bench, b"m"), "1", "a newer one has taken its place");
    // Only the answers that are known remain in the table.
    bench.flush_all().await;
    let stored = bench.store.inner.shared.state.read().view.answers_from(0).expect("readable").count();
    assert_eq!(stored, MOST_ANSWERS);
}

#[tokio::test]
async fn a_long_answer_is_not_kept_and_its_repetition_says_so() {
    let mut bench = Bench::new();
    bench.apply_one(put("a", "long ".repeat(100)));
    let first = bench.apply_one(keyed(1, 1, put("a", "2")));
    assert!(matches!(first, Reply::Put(PutDone { previous: Some(_), .. })), "{first:?}");
    let too_long = Reply::Refused { why: Refusal::AnswerTooLong { revision: 3 } };
    assert_eq!(bench.apply_one(keyed(1, 1, put("a", "2"))), replayed(&too_long));
    assert_eq!(bench.store.revision(), 3);
}

/// A member that applied the command as a follower can be asked for the answer later.
#[tokio::test]
async fn a_follower_stores_the_whole_answer() {
    let (mut leader, mut follower) = (Bench::new(), Bench::new());
    let change = || keyed(1, 1, put("a", "2"));
    let mut first = None;
    for (bench, answering) in [(&mut leader, true), (&mut follower, false)] {
        bench.apply_one(put("a", "1"));
        let at = bench.next_id();
        let replies = bench.store.apply(at, &batch(at.index, vec![change()]), answering).expect("applies");
        first = first.or(replies.into_iter().next());
    }
    let first = first.expect("an answer");
    assert!(matches!(&first, Reply::Put(PutDone { previous: Some(_), .. })));
    assert_eq!(follower.apply_one(change()), replayed(&first));
}

#[tokio::test]
async fn replicas_with_other_answers_have_another_hash() {
    let hash = |key| {
        let mut bench = Bench::new();
        bench.apply_one(keyed(key, 1, put("a", "1")));
        bench.store.state_hash().expect("hashes")
    };
    assert_eq!(hash(1), hash(1));
    assert_ne!(hash(1), hash(2));
}

#[tokio::test]
async fn increments_need_an_integer_and_room_for_the_sum() {
    let mut bench = Bench::new();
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
        bench.apply_one(put("n", held));
        let revision = bench.store.revision();
        let reply = bench.apply_one(increment("n", by));
        match expected {
            Ok(sum) => assert_eq!(value(&bench, b"n"), sum),
            Err(why) => {
                assert_eq!((reply, bench.store.revision()), (refused(why), revision), "{held:?}");
            }
        }
    }
}

#[tokio::test]
async fn an_increment_keeps_the_lease_and_obeys_its_condition() {
    let mut bench = Bench::new();
    bench.apply_one(Command::from(Op::LeaseGrant(LeaseGrant { id: 7, ttl_s: 60 })));
    let put = Put { key: "n".into(), value: "1".into(), lease: 7, ..Put::default() };
    bench.apply_one(Command::from(Op::Put(put)));
    let failed = bench.apply_one(when(Is::Exists(false), increment("n", 1)));
    assert_eq!(failed, Reply::PreconditionFailed { current: Some(2), revision: 2 });
    let done = bench.apply_one(when(Is::ModRevision(2), increment("n", 1)));
    assert_eq!(
        done,
        Reply::Incremented(Incremented { revision: 3, create_revision: 2, version: 2, value: 2 })
    );
    assert_eq!(bench.store.get(b"n", None).expect("readable").expect("there").lease, 7);
}
