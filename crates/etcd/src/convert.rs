//! Converts etcd's messages to the node's types, and back.

use super::header;
use bellwether_base::types::Revision;
use bellwether_etcd_api::etcdserverpb as pb;
use bellwether_etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use bellwether_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use bellwether_etcd_api::etcdserverpb::request_op::Request;
use bellwether_etcd_api::etcdserverpb::response_op::Response;
use bellwether_etcd_api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use bellwether_etcd_api::mvccpb;
use bellwether_node::session::ops::{
    Compare, Comparison, Delete, KeyRange, KeyValue, Put, RangeQuery, RangeResult, RevisionBounds, Sort,
    SortBy, Txn, TxnDone, TxnOp, TxnReply, With,
};

pub(crate) fn range(request: RangeRequest) -> RangeQuery {
    // Every key has a higher revision, so a range with this upper bound is empty.
    const BELOW_ALL_KEYS: Revision = 1;
    let at_least = |bound: i64| u64::try_from(bound).unwrap_or(0);
    let at_most = |bound: i64| u64::try_from(bound).unwrap_or(BELOW_ALL_KEYS);
    let sort = sort(request.sort_order(), request.sort_target());
    RangeQuery {
        range: KeyRange::of_request(&request.key, &request.range_end),
        at: u64::try_from(request.revision).ok().filter(|revision| *revision > 0),
        limit: usize::try_from(request.limit).unwrap_or(0),
        bounds: RevisionBounds {
            min_mod: at_least(request.min_mod_revision),
            max_mod: at_most(request.max_mod_revision),
            min_create: at_least(request.min_create_revision),
            max_create: at_most(request.max_create_revision),
        },
        sort,
        keys_only: request.keys_only,
        count_only: request.count_only,
    }
}

/// Outside a transaction, a revision below 0 means the newest revision. In a transaction, it means a revision
/// that has been compacted.
fn range_in_txn(request: RangeRequest) -> RangeQuery {
    let before_all = request.revision < 0;
    let range = range(request);
    if before_all { RangeQuery { at: Some(0), ..range } } else { range }
}

/// If a request has a sort target but no order, etcd takes one row more than the limit in the order of the
/// keys, sorts these rows, and cuts them to the limit.
fn sort(order: SortOrder, target: SortTarget) -> Option<Sort> {
    let by = match target {
        SortTarget::Key => SortBy::Key,
        SortTarget::Version => SortBy::Version,
        SortTarget::Create => SortBy::CreateRevision,
        SortTarget::Mod => SortBy::ModRevision,
        SortTarget::Value => SortBy::Value,
    };
    let after_limit = order == SortOrder::None;
    let descending = order == SortOrder::Descend;
    let is_key_order = by == SortBy::Key && !descending;
    (!is_key_order).then_some(Sort { by, descending, after_limit })
}

pub(crate) fn put(request: PutRequest) -> Put {
    let PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    Put { key, value, lease, prev_kv, ignore_value, ignore_lease }
}

pub(crate) fn delete_range(request: DeleteRangeRequest) -> Delete {
    let DeleteRangeRequest { key, range_end, prev_kv } = request;
    Delete { range: KeyRange::of_request(&key, &range_end), prev_kv }
}

/// Expects a request that has passed the checks.
pub(crate) fn txn(request: TxnRequest) -> Txn {
    Txn {
        compares: request.compare.into_iter().map(compare).collect(),
        success: request.success.into_iter().filter_map(op).collect(),
        failure: request.failure.into_iter().filter_map(op).collect(),
    }
}

/// `None` for an operation without content. The checks have refused such requests before.
fn op(op: RequestOp) -> Option<TxnOp> {
    op.request.map(|request| match request {
        Request::RequestRange(request) => TxnOp::Range(range_in_txn(request)),
        Request::RequestPut(request) => TxnOp::Put(put(request)),
        Request::RequestDeleteRange(request) => TxnOp::Delete(delete_range(request)),
        Request::RequestTxn(request) => TxnOp::Txn(txn(request)),
    })
}

/// The target decides which field is compared. A value for another field counts as 0 or empty.
///
/// etcd also answers comparisons of an unknown kind, and so does this function: an unknown result always
/// holds, except for the value of a missing key, and an unknown target equals anything.
fn compare(compare: pb::Compare) -> Compare {
    let (result, target) = (CompareResult::try_from(compare.result), CompareTarget::try_from(compare.target));
    let (comparison, with) = match (result, target) {
        (Ok(_), Ok(_)) => known_comparison(&compare),
        (Ok(result), Err(_)) => constant(result == CompareResult::Equal),
        // Every key that exists has a version above 0.
        (Err(_), Ok(CompareTarget::Value)) => (Comparison::NotEqual, With::Version(0)),
        (Err(_), _) => constant(true),
    };
    Compare { range: KeyRange::of_request(&compare.key, &compare.range_end), comparison, with }
}

/// A comparison that always holds, or never holds: no version is below 0.
fn constant(holds: bool) -> (Comparison, With) {
    (if holds { Comparison::NotEqual } else { Comparison::Equal }, With::Version(-1))
}

fn known_comparison(compare: &pb::Compare) -> (Comparison, With) {
    let comparison = match compare.result() {
        CompareResult::Equal => Comparison::Equal,
        CompareResult::Greater => Comparison::Greater,
        CompareResult::Less => Comparison::Less,
        CompareResult::NotEqual => Comparison::NotEqual,
    };
    let with = match (compare.target(), compare.target_union.clone()) {
        (CompareTarget::Version, Some(TargetUnion::Version(number))) => With::Version(number),
        (CompareTarget::Version, _) => With::Version(0),
        (CompareTarget::Create, Some(TargetUnion::CreateRevision(number))) => With::CreateRevision(number),
        (CompareTarget::Create, _) => With::CreateRevision(0),
        (CompareTarget::Mod, Some(TargetUnion::ModRevision(number))) => With::ModRevision(number),
        (CompareTarget::Mod, _) => With::ModRevision(0),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => With::Value(value),
        (CompareTarget::Value, _) => With::Value(Default::default()),
        (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => With::Lease(number),
        (CompareTarget::Lease, _) => With::Lease(0),
    };
    (comparison, with)
}

pub(crate) fn range_response(header: Option<ResponseHeader>, found: RangeResult) -> RangeResponse {
    RangeResponse {
        header,
        kvs: found.kvs.into_iter().map(mvccpb::KeyValue::from).collect(),
        more: found.more,
        count: i64::try_from(found.count).unwrap_or(i64::MAX),
    }
}

pub(crate) fn put_response(header: Option<ResponseHeader>, previous: Option<KeyValue>) -> PutResponse {
    PutResponse { header, prev_kv: previous.map(mvccpb::KeyValue::from) }
}

pub(crate) fn delete_response(
    header: Option<ResponseHeader>,
    deleted: u64,
    previous: Vec<KeyValue>,
) -> DeleteRangeResponse {
    let prev_kvs = previous.into_iter().map(mvccpb::KeyValue::from).collect();
    DeleteRangeResponse { header, deleted: deleted.cast_signed(), prev_kvs }
}

pub(crate) fn txn_response(header: Option<ResponseHeader>, done: TxnDone) -> TxnResponse {
    let responses = done.replies.into_iter().map(response_op).collect();
    TxnResponse { header, succeeded: done.succeeded, responses }
}

/// Headers inside a transaction have only the revision. The header of a nested transaction is empty.
fn response_op(reply: TxnReply) -> ResponseOp {
    let response = match reply {
        TxnReply::Range(found) => {
            Response::ResponseRange(range_response(header::bare(found.revision), found))
        }
        TxnReply::Put(done) => {
            Response::ResponsePut(put_response(header::bare(done.revision), done.previous))
        }
        TxnReply::Deleted(done) => Response::ResponseDeleteRange(delete_response(
            header::bare(done.revision),
            done.deleted,
            done.previous,
        )),
        TxnReply::Txn(done) => Response::ResponseTxn(txn_response(header::bare(0), done)),
    };
    ResponseOp { response: Some(response) }
}
