//! The checks that etcd makes on a key-value request before it does anything, in etcd's order.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Refused, Result};
use bellwether_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use bellwether_etcd_api::etcdserverpb::request_op::Request;
use bellwether_etcd_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use bellwether_node::session::ops::KeyRange;

/// Limit of nested transactions. Each level needs a few stack frames in the API, in the store and in the
/// codec.
const MAX_TXN_DEPTH: usize = 32;

fn has_key(key: &Bytes) -> Result<()> {
    if key.is_empty() { Err(Refused::EmptyKey) } else { Ok(()) }
}

pub(crate) fn range(request: &RangeRequest) -> Result<()> {
    has_key(&request.key)?;
    let known =
        SortOrder::try_from(request.sort_order).is_ok() && SortTarget::try_from(request.sort_target).is_ok();
    if known { Ok(()) } else { Err(Refused::InvalidSort) }
}

pub(crate) fn put(request: &PutRequest) -> Result<()> {
    has_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Refused::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Refused::LeaseProvided);
    }
    Ok(())
}

pub(crate) fn delete_range(request: &DeleteRangeRequest) -> Result<()> {
    has_key(&request.key)
}

/// `most` limits both the operations and the comparisons.
pub(crate) fn txn(request: &TxnRequest, most: usize) -> Result<()> {
    shape(request, most, MAX_TXN_DEPTH)?;
    Changes::of(&request.success)?;
    Changes::of(&request.failure)?;
    Ok(())
}

/// A nested transaction may have as many operations as its parent has left.
fn shape(request: &TxnRequest, most: usize, depth: usize) -> Result<()> {
    let TxnRequest { compare, success, failure } = request;
    let ops = compare.len().max(success.len()).max(failure.len());
    let left = most.checked_sub(ops).filter(|_| depth > 0).ok_or(Refused::TooManyOps)?;
    compare.iter().try_for_each(|compare| has_key(&compare.key))?;
    success.iter().chain(failure).try_for_each(|op| match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete_range(request),
        Some(Request::RequestTxn(request)) => shape(request, left, depth - 1),
        // etcd's error for an operation without content.
        None => Err(Refused::KeyNotFound),
    })
}

/// The keys that a branch changes. As in etcd, all deletes of a level come before its nested transactions,
/// and its own puts come after them, whatever the order in the request. A key must not be put twice, and must
/// not be put after a delete that covers it.
#[derive(Default)]
struct Changes {
    puts: BTreeSet<Bytes>,
    deletes: Vec<KeyRange>,
}

impl Changes {
    fn of(branch: &[RequestOp]) -> Result<Self> {
        let mut changes = Self::default();
        let requests = || branch.iter().filter_map(|op| op.request.as_ref());
        for request in requests() {
            if let Request::RequestDeleteRange(delete) = request {
                changes.deletes.push(interval(delete));
            }
        }
        for request in requests() {
            if let Request::RequestTxn(nested) = request {
                // Only one of the two branches runs, so both may change the same keys.
                let (success, failure) = (Self::of(&nested.success)?, Self::of(&nested.failure)?);
                let puts: BTreeSet<Bytes> = success.puts.into_iter().chain(failure.puts).collect();
                puts.into_iter().try_for_each(|key| changes.put(key))?;
                changes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
            }
        }
        for request in requests() {
            if let Request::RequestPut(put) = request {
                changes.put(put.key.clone())?;
            }
        }
        Ok(changes)
    }

    fn put(&mut self, key: Bytes) -> Result<()> {
        let deleted = self.deletes.iter().any(|range| range.contains(&key));
        if deleted || !self.puts.insert(key) { Err(Refused::DuplicateKey) } else { Ok(()) }
    }
}

/// The range is taken literally, as in etcd. A `range_end` of one zero byte sorts before every key, so a
/// delete of all keys from one key on collides with no put.
fn interval(delete: &DeleteRangeRequest) -> KeyRange {
    match delete.range_end.is_empty() {
        true => KeyRange::One(delete.key.clone()),
        false => KeyRange::Between(delete.key.clone(), delete.range_end.clone()),
    }
}

#[cfg(test)]
mod tests {
    use bellwether_api::limits::MAX_TXN_OPS;

    use super::*;

    fn op(request: Request) -> RequestOp {
        RequestOp { request: Some(request) }
    }

    fn put_op(key: &'static str) -> RequestOp {
        op(Request::RequestPut(PutRequest { key: key.into(), ..PutRequest::default() }))
    }

    fn delete_op(key: &'static str, end: &'static str) -> RequestOp {
        let request = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        op(Request::RequestDeleteRange(request))
    }

    fn either(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        op(Request::RequestTxn(TxnRequest { compare: vec![], success, failure }))
    }

    fn check(success: Vec<RequestOp>) -> Result<()> {
        txn(&TxnRequest { compare: vec![], success, failure: vec![] }, MAX_TXN_OPS)
    }

    #[test]
    fn a_key_is_changed_once() {
        let duplicate = |ops| matches!(check(ops), Err(Refused::DuplicateKey));
        assert!(duplicate(vec![put_op("a"), put_op("a")]));
        assert!(duplicate(vec![put_op("b"), delete_op("a", "c")]));
        assert!(duplicate(vec![delete_op("a", "c"), put_op("b")]));
        assert!(duplicate(vec![put_op("a"), either(vec![put_op("a")], vec![])]));
        assert!(duplicate(vec![either(vec![put_op("a")], vec![]), either(vec![], vec![put_op("a")])]));
        assert!(duplicate(vec![
            either(vec![delete_op("a", "c")], vec![]),
            either(vec![], vec![put_op("b")])
        ]));
        assert!(
            check(vec![either(vec![put_op("b")], vec![]), either(vec![delete_op("a", "c")], vec![])]).is_ok(),
            "a later sibling may delete it"
        );
        assert!(check(vec![delete_op("a", "\0"), put_op("b")]).is_ok(), "etcd takes the end literally");
        assert!(check(vec![delete_op("ab", "a"), put_op("b\0")]).is_ok(), "an inverted range has no keys");
        assert!(check(vec![put_op("c"), delete_op("a", "c"), delete_op("b", "c")]).is_ok());
        assert!(check(vec![either(vec![put_op("a")], vec![put_op("a")]), put_op("b")]).is_ok());
    }

    #[test]
    fn operations_are_counted_down_the_nesting() {
        let puts = |count| {
            (0..count).map(|n| {
                op(Request::RequestPut(PutRequest { key: format!("{n}").into(), ..PutRequest::default() }))
            })
        };
        assert!(check(puts(MAX_TXN_OPS).collect()).is_ok());
        assert!(matches!(check(puts(MAX_TXN_OPS + 1).collect()), Err(Refused::TooManyOps)));
        let nested = |count| vec![either(puts(count).collect(), vec![])];
        assert!(check(nested(MAX_TXN_OPS - 1)).is_ok());
        assert!(matches!(check(nested(MAX_TXN_OPS)), Err(Refused::TooManyOps)));
        let deep = (0..MAX_TXN_DEPTH).fold(put_op("a"), |inner, _| either(vec![inner], vec![]));
        assert!(matches!(check(vec![deep]), Err(Refused::TooManyOps)));
    }
}
