//! Long ranges, and connections with many calls, used like etcd's clients do.

use bellwether_etcd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use bellwether_etcd_api::etcdserverpb::{
    CompactionRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
    request_op::Request as Operation,
};
use bellwether_etcd_api::mvccpb::KeyValue;
use bellwether_etcd_api::v3lockpb::{LockRequest, UnlockRequest};
use tonic::Code;

use crate::support::{Cluster, Etcd};

/// Together, these keys exceed the size of a reply that is sent in one piece.
const KEYS: usize = 3_000;
const VALUE_BYTES: usize = 1_000;
/// The number of keys in one transaction.
const KEYS_AT_ONCE: usize = 100;

/// Writes all keys of the tests. The value shows the round.
async fn write_all(etcd: &Etcd, round: u8) {
    for first in (0..KEYS).step_by(KEYS_AT_ONCE) {
        let put = |number: usize| {
            let (key, value) = (format!("k{number:06}").into(), vec![round; VALUE_BYTES].into());
            let put = PutRequest { key, value, ..Default::default() };
            RequestOp { request: Some(Operation::RequestPut(put)) }
        };
        let success = (first..first + KEYS_AT_ONCE).map(put).collect();
        etcd.kv().txn(TxnRequest { success, ..Default::default() }).await.expect("written");
    }
}

fn everything() -> RangeRequest {
    RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() }
}

async fn range(etcd: &Etcd, request: RangeRequest) -> RangeResponse {
    let mut kv = etcd.kv().max_decoding_message_size(usize::MAX);
    kv.range(request).await.expect("answered").into_inner()
}

/// The parts of a streamed range, and the summary in the last one.
async fn stream(etcd: &Etcd, request: RangeRequest) -> (Vec<KeyValue>, RangeResponse) {
    let mut parts = etcd.kv().range_stream(request).await.expect("answered").into_inner();
    let (mut kvs, mut last) = (Vec::new(), None);
    while let Some(part) = parts.message().await.expect("an intact stream") {
        assert!(last.is_none(), "only the last part has a header");
        let mut part = part.range_response.expect("a part");
        kvs.append(&mut part.kvs);
        last = part.header.is_some().then_some(part);
    }
    (kvs, last.expect("a last part"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_range_is_the_same_whole_in_pages_and_in_a_stream_while_writes_go_on() {
    let cluster = Cluster::started(3, &[]).await;
    let etcd = Etcd::at(&cluster, cluster.wait_leader().await);
    write_all(&etcd, 1).await;
    let first = range(&etcd, everything()).await;
    assert_eq!((first.kvs.len(), first.count, first.more), (KEYS, KEYS as i64, false));
    let revision = first.header.expect("a header").revision;

    let then = || RangeRequest { revision, ..everything() };
    let writing = write_all(&etcd, 2);
    let reading = async { (range(&etcd, then()).await, stream(&etcd, then()).await) };
    let ((), (whole, (streamed, last))) = tokio::join!(writing, reading);
    assert_eq!(whole.kvs, first.kvs);
    assert_eq!(streamed, first.kvs);
    assert_eq!((last.count, last.more), (KEYS as i64, false));

    let limited = RangeRequest { limit: 7, ..then() };
    let page = range(&etcd, limited.clone()).await;
    assert_eq!((&page.kvs[..], page.count, page.more), (&first.kvs[..7], KEYS as i64, true));
    let (streamed, last) = stream(&etcd, limited).await;
    assert_eq!((streamed, last.count, last.more), (page.kvs, KEYS as i64, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sort_order_that_cannot_be_streamed_gets_etcds_error() {
    let cluster = Cluster::started(1, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let by_value = RangeRequest { sort_target: SortTarget::Value.into(), ..everything() };
    let ascending = RangeRequest { sort_order: SortOrder::Ascend.into(), ..by_value.clone() };
    let descending = RangeRequest { sort_order: SortOrder::Descend.into(), ..everything() };
    let filtered = RangeRequest { min_mod_revision: 2, ..everything() };
    for (request, what) in [
        (ascending, "custom sort orders"),
        (descending, "custom sort orders"),
        (filtered, "revision filters"),
    ] {
        let mut parts = etcd.kv().range_stream(request).await.expect("a stream").into_inner();
        let refused = parts.message().await.expect_err("refused");
        let text = format!("RangeStream does not support {what}");
        assert_eq!((refused.code(), refused.message()), (Code::Unimplemented, text.as_str()));
    }
    // Without an order, etcd accepts a field to sort by.
    for (key, value) in [("k1", "b"), ("k2", "a")] {
        etcd.put(key, value, 0).await.expect("written");
    }
    let (sorted, _) = stream(&etcd, by_value).await;
    let keys: Vec<_> = sorted.iter().map(|kv| &kv.key[..]).collect();
    assert_eq!(keys, [b"k2", b"k1"]);
}

/// More streams than HTTP/2's usual limit.
const WAITING: usize = 300;

/// Clients put all calls on one connection. Waiting calls must not block the others, especially not the call
/// that would end the wait.
#[tokio::test(flavor = "multi_thread")]
async fn very_many_waiting_calls_hold_up_no_other_on_their_connection() {
    let cluster = Cluster::started(1, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let lock = || LockRequest { name: "l".into(), lease: 0 };
    let held = etcd.lock().lock(lock()).await.expect("locked").into_inner();
    let mut waiting = tokio::task::JoinSet::new();
    for _ in 0..WAITING {
        let mut client = etcd.lock();
        waiting.spawn(async move { client.lock(lock()).await.map(|reply| reply.into_inner().key) });
    }
    let in_line =
        RangeRequest { key: "l/".into(), range_end: "l0".into(), count_only: true, ..Default::default() };
    while range(&etcd, in_line.clone()).await.count <= WAITING as i64 {}
    let unlock = UnlockRequest { key: held.key };
    etcd.lock().unlock(unlock).await.expect("unlocked");
    waiting.join_next().await.expect("somebody waits").expect("no panic").expect("the next holder");
}

/// Far more than a client takes that does not read.
const LARGE_VALUES: usize = 40;
const LARGE_VALUE_BYTES: usize = 600_000;

#[tokio::test(flavor = "multi_thread")]
async fn compaction_does_not_wait_for_a_stream_that_nobody_reads() {
    let cluster = Cluster::started(1, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let mut revision = 0;
    for round in 0..2 {
        for number in 0..LARGE_VALUES {
            let (key, value) = (format!("k{number}").into(), vec![round; LARGE_VALUE_BYTES].into());
            let put = etcd.kv().put(PutRequest { key, value, ..Default::default() }).await.expect("written");
            if round == 0 {
                revision = put.into_inner().header.expect("a header").revision;
            }
        }
    }
    let mut parts = etcd
        .kv()
        .range_stream(RangeRequest { revision, ..everything() })
        .await
        .expect("a stream")
        .into_inner();
    parts.message().await.expect("a part").expect("a part");

    let compaction = CompactionRequest { revision: revision + LARGE_VALUES as i64, physical: true };
    etcd.kv().compact(compaction).await.expect("compacted");
    let refused = loop {
        match parts.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended as if it were whole"),
            Err(status) => break status,
        }
    };
    assert_eq!(refused.code(), Code::OutOfRange, "{refused}");
}
