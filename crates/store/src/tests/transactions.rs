//! Tests of the operations in transactions, and of reads with both an order and a limit.

use futures::FutureExt;

use super::*;

/// The value that each change after revision `after` replaced.
fn replaced(store: &Store, after: Revision) -> Vec<Option<Bytes>> {
    let page = store.history(after, PageLimit { rows: 100, bytes: usize::MAX }).expect("readable");
    let rows: Vec<_> = page.rows.iter().collect();
    let replaced = store.replaced(&rows).expect("readable");
    replaced.into_iter().map(|kv| kv.map(|kv| kv.value)).collect()
}

#[tokio::test]
async fn a_transaction_replaces_what_was_there_before_all_of_it() {
    let mut fixture = Fixture::new();
    let value = |text: &'static str| Some(Bytes::from_static(text.as_bytes()));
    fixture.apply_one(put("old", "1"));
    let changes = [put("old", "2"), put("new", "3"), delete("new", ""), delete("old", "")];
    fixture.apply_one(txn(changes.map(operation)));
    let expected = [None, value("1"), None, None, value("1")];
    assert_eq!(replaced(&fixture.store, 1), expected, "in memory");
    fixture.flush_all().await;
    assert_eq!(replaced(&fixture.store, 1), expected, "in the database");
}

/// The first replica replies to a client and has removed the rows. The second does neither.
#[tokio::test]
async fn a_transaction_that_reads_what_is_compacted_changes_no_replica() {
    let read = pb::Range { key: "a".into(), revision: Some(2), ..pb::Range::default() };
    let txn = txn([operation(put("b", "1")), reading(read)]);
    let mut hashes = Vec::new();
    for needs_replies in [true, false] {
        let mut fixture = Fixture::new();
        fixture.apply(vec![put("a", "1"), put("a", "2"), compact(3)]);
        if needs_replies {
            fixture.flush_all().await;
            compaction::sweep_to_the_end(&fixture).await;
        }
        let at = fixture.next_id();
        let replies =
            fixture.store.apply(at, &batch(at.index, vec![txn.clone()]), needs_replies).expect("applies");
        let why = Refusal::Compacted { asked: 2, oldest: 3 };
        assert_eq!(replies, [Reply::Refused { why }], "answering: {needs_replies}");
        hashes.push(fixture.store.state_hash().expect("hashes"));
    }
    assert_eq!(hashes[0], hashes[1]);
}

/// etcd fetches one row more than the limit to see whether there are more, and sorts that row too.
#[tokio::test]
async fn a_sort_after_the_limit_sees_one_more() {
    let mut fixture = Fixture::new();
    for (key, value) in [("a", "4"), ("b", "3"), ("c", "2"), ("d", "1")] {
        fixture.apply_one(put(key, value));
    }
    let sort = Some(Sort { by: SortBy::Value, descending: false, after_limit: true });
    for (limit, keys) in [(1, "b"), (2, "cb"), (3, "dcb"), (4, "dcba"), (0, "dcba")] {
        let found = fixture.store.range(&RangeQuery { limit, sort, ..everything(None) }).expect("readable");
        let found_keys: Vec<u8> = found.kvs.iter().flat_map(|kv| kv.key.to_vec()).collect();
        assert_eq!(found_keys, keys.as_bytes(), "limit {limit}");
        assert_eq!((found.count, found.more), (4, (1..4).contains(&limit)), "limit {limit}");
    }
}

#[tokio::test]
async fn a_put_can_keep_the_value_or_the_lease_of_a_key_that_exists() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(7, 100)]);
    let keeping = |key: &'static str, ignore_value, ignore_lease| {
        let put = Put { key: key.into(), value: "new".into(), ignore_value, ignore_lease, ..Put::default() };
        Command::from(Op::Put(put))
    };
    for (keeps_value, keeps_lease, value, lease) in [(true, false, "held", 0), (false, true, "new", 7)] {
        fixture.apply(vec![put_with("a", 7), keeping("a", keeps_value, keeps_lease)]);
        let kv = fixture.store.get(b"a", None).expect("readable").expect("a key");
        assert_eq!((kv.value, kv.lease), (value.into(), lease));

        let (missing, revision) = (keeping("b", keeps_value, keeps_lease), fixture.store.revision());
        let nested = txn([operation(put("c", "1")), operation(txn([operation(missing.clone())]))]);
        let refused = Reply::Refused { why: Refusal::KeyNotFound };
        assert_eq!(fixture.apply(vec![missing, nested]), [refused.clone(), refused]);
        assert_eq!(fixture.store.revision(), revision);
    }
}

/// The result of a transaction that only reads, which must be the same in the log and outside of it.
pub(crate) async fn read_both_ways(fixture: &mut Fixture, txn: Txn) -> Reply {
    let direct = fixture.store.read_txn(&txn, &crate::read::range::Unpaced).await.expect("readable");
    assert_eq!(fixture.apply_one(Op::Txn(txn).into()), direct);
    direct
}

#[tokio::test]
async fn a_transaction_reads_each_revision_from_the_compacted_one_to_the_current_one() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "2"), put("a", "3"), put("a", "4"), put("a", "5"), compact(3)]);
    for at in 2..=6 {
        let query = everything(Some(at));
        let reply = |replies| Reply::Txn { revision: 5, succeeded: true, replies };
        let expected = match at {
            2 => Reply::Refused { why: Refusal::Compacted { asked: 2, oldest: 3 } },
            6 => Reply::Refused { why: Refusal::FutureRevision { asked: 6, current: 5 } },
            _ => reply(vec![reply(vec![Reply::Range(fixture.store.range(&query).expect("readable"))])]),
        };
        let nested = Txn { success: vec![operation(txn([reading(query.into())]))], ..Txn::default() };
        assert_eq!(read_both_ways(&mut fixture, nested).await, expected);
    }
}

#[tokio::test]
async fn a_read_in_a_transaction_keeps_its_order_and_its_bounds() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "2"), put("b", "1"), put("c", "3"), put("d", "4"), put("e", "5")]);
    let sort = Some(Sort { by: SortBy::Value, descending: true, after_limit: false });
    let query =
        RangeQuery { sort, bounds: RevisionBounds { max_mod: 4, ..Default::default() }, ..everything(None) };
    let txn = Txn { success: vec![reading(query.into())], ..Txn::default() };

    let Reply::Txn { replies, .. } = read_both_ways(&mut fixture, txn).await else { panic!("refused") };
    let [Reply::Range(found)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(Vec::from_iter(found.kvs.iter().map(|kv| &kv.key)), ["c", "a", "b"]);
}

struct Yielding;

impl Pace for Yielding {
    async fn next_step(&self) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_paused_read_keeps_its_revision_through_a_compaction_but_not_through_a_snapshot() {
    for installs_snapshot in [false, true] {
        let (mut fixture, mut leader) = (Fixture::new(), Fixture::new());
        let keys = Vec::from_iter((0..300).map(|number| put(number.to_string(), "old")));
        fixture.apply(keys.clone());
        leader.apply(keys);
        let (store, revision) = (fixture.store.clone(), fixture.store.revision());
        let all = Reply::Range(store.range(&everything(None)).expect("readable"));

        let twice = Txn { success: vec![reading(everything(None).into()); 2], ..Txn::default() };
        let mut read = std::pin::pin!(store.read_txn(&twice, &Yielding));
        assert!(read.as_mut().now_or_never().is_none(), "the first range takes several steps");
        let changed = if installs_snapshot { &mut leader } else { &mut fixture };
        changed.apply(vec![put("99", "new"), compact(revision + 1)]);
        for _ in 0..10 {
            changed.flush_all().await;
        }

        if installs_snapshot {
            snapshots::copy(&leader.store, &store).await;
            assert_eq!(read.await, Err(ReadError::Compacted { oldest: revision + 1 }));
        } else {
            assert_eq!(read.await, Ok(Reply::Txn { revision, succeeded: true, replies: vec![all; 2] }));
        }
    }
}

#[tokio::test]
async fn a_paused_read_does_not_keep_an_earlier_revision() {
    let mut fixture = Fixture::new();
    fixture.apply(Vec::from_iter((0..300).map(|number| put(number.to_string(), "old"))));
    let (store, revision) = (fixture.store.clone(), fixture.store.revision());
    let success = Vec::from([None, Some(revision - 1)].map(|at| reading(everything(at).into())));
    let now_and_earlier = Txn { success, ..Txn::default() };

    let mut read = std::pin::pin!(store.read_txn(&now_and_earlier, &Yielding));
    assert!(read.as_mut().now_or_never().is_none(), "the first range takes several steps");
    fixture.apply(vec![compact(revision)]);
    assert_eq!(read.await, Err(ReadError::Compacted { oldest: revision }));
}

/// Such an entry would hold up the heartbeats if it were applied between them.
#[tokio::test]
async fn an_entry_that_touches_many_keys_is_long() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![grant(7, 100)]);
    fixture.apply("a b c d e f g h i j".split(' ').map(|key| put_with(key, 7)).collect());
    let read = |query: RangeQuery| txn([reading(query.into())]);
    let first = RangeQuery { limit: 1, ..everything(None) };
    let sort = Some(Sort { by: SortBy::Value, descending: false, after_limit: false });

    let long = [
        delete("a", "z"),
        Op::LeaseRevoke(LeaseRevoke { id: 7 }).into(),
        Op::LeaseExpire(LeaseExpire { ids: vec![7], until_ms: 0 }).into(),
        read(everything(None)),
        read(RangeQuery { sort, ..first.clone() }),
        read(RangeQuery { at: Some(2), ..first.clone() }),
    ];
    let is_long = |command| fixture.store.is_long(&batch(0, vec![command]));
    assert_eq!(long.map(is_long), [true; 6]);
    assert_eq!([delete("a", "c"), read(first)].map(is_long), [false; 2]);
}
