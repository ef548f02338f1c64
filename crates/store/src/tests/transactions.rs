//! Tests of the values that a transaction replaced, and of reads with both an order and a limit.

use super::*;

fn txn(changes: Vec<Op>) -> Command {
    let op = |change| match change {
        Op::Put(put) => txn_op::Op::Put(put),
        Op::Delete(delete) => txn_op::Op::Delete(delete),
        other => unreachable!("{other:?} is no change"),
    };
    let success = changes.into_iter().map(|change| TxnOp { op: Some(op(change)) }).collect();
    Command::from(Op::Txn(pb::Txn { success, ..pb::Txn::default() }))
}

fn op(command: Command) -> Op {
    command.op.expect("an operation")
}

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
    fixture.apply_one(txn(changes.map(op).into()));
    let expected = [None, value("1"), None, None, value("1")];
    assert_eq!(replaced(&fixture.store, 1), expected, "in memory");
    fixture.flush_all().await;
    assert_eq!(replaced(&fixture.store, 1), expected, "in the database");
}

/// The first replica replies to a client and has removed the rows. The second does neither.
#[tokio::test]
async fn a_transaction_that_reads_what_is_compacted_changes_no_replica() {
    let read = pb::Range { key: "a".into(), revision: Some(2), ..pb::Range::default() };
    let write = Put { key: "b".into(), value: "1".into(), ..Put::default() };
    let success = [txn_op::Op::Put(write), txn_op::Op::Range(read)].map(|op| TxnOp { op: Some(op) }).into();
    let txn = Command::from(Op::Txn(pb::Txn { success, ..pb::Txn::default() }));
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
