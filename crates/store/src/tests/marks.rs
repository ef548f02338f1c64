//! Tests of marks: replicas are compared at the same entry, no matter how far each has flushed or
//! compacted. Random histories with marks are in `properties`.

use super::*;
use bellwether_base::types::MemberId;

/// Reads a whole marked state, and returns its hash.
pub(crate) fn hash(marked: MarkedState) -> StateHash {
    let mut hasher = marked.hasher().expect("readable");
    loop {
        if let Some(hash) = hasher.step().expect("readable") {
            return hash;
        }
    }
}

/// A replica with a fixed history and a mark in the middle. The replica flushes after each entry,
/// or only once at the end.
async fn history(each: bool) -> (Fixture, MarkedState) {
    let mut fixture = Fixture::new();
    let mut marks = fixture.store.follow_marks();
    for n in 0..20 {
        fixture.apply(vec![put(format!("key {}", n % 7), format!("value {n}")), delete("key 3", "")]);
        if n == 9 {
            let reply = fixture.apply_one(mark(7));
            assert_eq!(reply, Reply::Marked { revision: fixture.store.revision() });
        }
        if each {
            fixture.flush_all().await;
        }
    }
    // This compaction removes rows that belong to the state at the mark.
    fixture.apply_one(compact(fixture.store.revision()));
    fixture.flush_all().await;
    compaction::sweep_to_the_end(&fixture).await;
    let marked = marks.try_recv().expect("a marked state");
    assert!(marks.try_recv().is_err(), "there was one mark");
    (fixture, marked)
}

#[tokio::test]
async fn replicas_hash_alike_at_a_mark_however_far_they_have_flushed_and_compacted() {
    let ((one, at_once), (other, bit_by_bit)) = (history(false).await, history(true).await);
    assert_eq!((at_once.at, at_once.proposer), (LogId { term: 1, index: 10 }, MemberId(7)));
    assert_eq!(bit_by_bit.at, at_once.at);
    let now = one.store.state_hash().expect("hashes");
    assert_eq!(other.store.state_hash().expect("hashes"), now);
    let then = hash(at_once);
    assert_eq!(hash(bit_by_bit), then);
    assert_ne!(then, now.1, "the state went on after the mark");
}

#[tokio::test]
async fn a_flipped_bit_in_the_database_is_noticed_at_the_next_mark() {
    let (mut intact, _) = history(false).await;
    let (mut corrupt, _) = history(false).await;
    let mut at_next_mark = Vec::new();
    for (fixture, injects) in [(&mut intact, false), (&mut corrupt, true)] {
        let mut marks = fixture.store.follow_marks();
        fixture.apply(vec![put("a", "good")]);
        fixture.flush_all().await;
        // The read brings the row into the cache, where corruption of the database does not reach it.
        fixture.store.get(b"a", None).expect("readable");
        if injects {
            fixture.store.inject_corruption("a".into()).await.expect("corrupts");
            let read = fixture.store.get(b"a", None).expect("readable").expect("there");
            assert_eq!(&read.value[..], b"gond", "it is served without a complaint");
        }
        fixture.apply_one(mark(7));
        fixture.flush_all().await;
        at_next_mark.push(hash(marks.try_recv().expect("a marked state")));
    }
    assert_ne!(at_next_mark[0], at_next_mark[1]);
}

#[tokio::test]
async fn a_missing_or_empty_value_cannot_be_corrupted() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("empty", "")]);
    fixture.flush_all().await;
    for key in ["empty", "missing"] {
        let refused = fixture.store.inject_corruption(key.into()).await.expect_err("nothing to flip");
        assert_eq!(refused.kind(), io::ErrorKind::NotFound, "{key}: {refused}");
    }
}

#[tokio::test]
async fn marks_never_block_the_store() {
    let mut fixture = Fixture::new();
    let mut marks = fixture.store.follow_marks();
    for _ in 0..5 {
        fixture.apply(vec![put("a", "1")]);
        fixture.apply_one(mark(7));
    }
    fixture.flush_all().await;
    assert_eq!(fixture.store.durable(), fixture.store.applied());
    // The first marked state waits. The later ones were skipped, because one was already waiting.
    assert_eq!(marks.try_recv().expect("a marked state").at.index, 1);
    assert!(marks.try_recv().is_err());
    // The store does not wait for a receiver that is gone either.
    drop(marks);
    fixture.apply_one(mark(7));
    fixture.flush_all().await;
    assert_eq!(fixture.store.durable(), fixture.store.applied());
}

#[tokio::test]
async fn a_mark_takes_no_precondition() {
    let mut fixture = Fixture::new();
    let reply = fixture.apply_one(when(Is::Exists(true), mark(7)));
    assert!(matches!(reply, Reply::Refused { .. }), "{reply:?}");
}
