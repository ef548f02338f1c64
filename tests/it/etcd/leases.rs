//! Leases on real processes, used like etcd's clients do. `tests/sim/tests/scenarios` has them under faults.

use bellwether_etcd_api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest};
use tonic::{Code, Request};

use crate::support::{Cluster, Etcd, WAIT_TIMEOUT};

/// The shortest possible lease.
const SHORT_S: i64 = 2;
/// No test waits for the end of this lease.
const LONG_S: i64 = 120;

async fn put(etcd: &Etcd, key: &str, lease: i64) -> i64 {
    let put = etcd.put(key, "1", lease).await.expect("the lease is there");
    put.header.expect("a header").revision
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_and_its_keys_go_at_one_revision() {
    let cluster = Cluster::started(3, &[]).await;
    let leader = cluster.wait_leader().await;
    let (etcd, follower) = (Etcd::at(&cluster, leader), Etcd::at(&cluster, (leader + 1) % 3));
    // The requested time is too short, so the lease gets the shortest one.
    let granted = follower.lease().lease_grant(LeaseGrantRequest { ttl: 0, id: 7 }).await.expect("granted");
    assert_eq!((granted.get_ref().id, granted.get_ref().ttl), (7, SHORT_S));
    put(&follower, "other", 0).await;
    put(&follower, "a", 7).await;
    let last = put(&etcd, "b", 7).await;
    let ttl = follower.time_to_live(7).await.expect("answered");
    assert_eq!((ttl.granted_ttl, &ttl.keys[..]), (SHORT_S, &["a".into(), "b".into()][..]));
    assert!((0..=SHORT_S).contains(&ttl.ttl), "{ttl:?}");

    let gone = etcd.wait_gone("a").await;
    assert_eq!(gone, last + 1);
    assert!(etcd.get("b").await.expect("read").kvs.is_empty(), "at the same revision");
    assert_eq!(etcd.get("other").await.expect("read").kvs.len(), 1);
    for etcd in [&etcd, &follower] {
        let ttl = etcd.time_to_live(7).await.expect("answered");
        assert_eq!((ttl.ttl, ttl.granted_ttl, ttl.keys.len()), (-1, 0, 0));
        assert_eq!(etcd.keep_alive(7).await.expect("answered"), 0);
    }
    cluster.wait_equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_requests_get_the_same_responses_as_in_etcd() {
    let cluster = Cluster::started(1, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let refused = etcd.revoke(99).await.expect_err("unknown");
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::NotFound, "etcdserver: requested lease not found")
    );
    assert_eq!(etcd.put("a", "1", 99).await.expect_err("unknown").code(), Code::NotFound);
    let grant = async |ttl, id| etcd.lease().lease_grant(LeaseGrantRequest { ttl, id }).await;
    assert_eq!(grant(9_000_000_001, 0).await.expect_err("too long").code(), Code::OutOfRange);
    for (ttl, id) in [(300, 1), (100, 2), (200, -3), (9_000_000_000, 4)] {
        assert_eq!(grant(ttl, id).await.expect("granted").get_ref().ttl, ttl);
    }
    assert_eq!(grant(300, 1).await.expect_err("there").code(), Code::FailedPrecondition);
    let random = etcd.grant(50).await.expect("granted");
    assert!(random > 0);
    let listed = etcd.lease().lease_leases(LeaseLeasesRequest {}).await.expect("listed").into_inner();
    let ids: Vec<i64> = listed.leases.iter().map(|lease| lease.id).collect();
    assert_eq!(ids, [random, 2, -3, 1, 4], "those that end first first");

    let requests = [1, 99, 2, 1].map(|id| LeaseKeepAliveRequest { id });
    let answer = etcd.lease().lease_keep_alive(futures::stream::iter(requests)).await;
    let mut replies = answer.expect("a stream").into_inner();
    for expected in [(1, 300), (99, 0), (2, 100), (1, 300)] {
        let reply = replies.message().await.expect("no error").expect("a reply");
        assert_eq!((reply.id, reply.ttl), expected);
        assert!(reply.header.is_some_and(|header| header.revision > 0));
    }
    assert!(replies.message().await.expect("no error").is_none());

    // A key belongs to the lease of its last put.
    put(&etcd, "a", 1).await;
    put(&etcd, "b", 1).await;
    put(&etcd, "c", 1).await;
    put(&etcd, "c", 2).await;
    let last = put(&etcd, "b", 0).await;
    let revoked = etcd.revoke(1).await.expect("revoked");
    assert_eq!(revoked.header.expect("a header").revision, last + 1);
    assert!(etcd.get("a").await.expect("read").kvs.is_empty());
    assert_eq!(etcd.get("b").await.expect("read").kvs.len(), 1);
    assert_eq!(etcd.get("c").await.expect("read").kvs[0].lease, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_wants_a_leader_ends_without_one() {
    let cluster = Cluster::started(3, &[]).await;
    let etcd = Etcd::at(&cluster, 0);
    let lease = etcd.grant(LONG_S).await.expect("granted");
    let (renew, renewals) = tokio::sync::mpsc::channel(1);
    let renewals = tokio_stream::wrappers::ReceiverStream::new(renewals);
    let mut request = Request::new(renewals);
    request.metadata_mut().insert("hasleader", "true".parse().expect("metadata"));
    renew.send(LeaseKeepAliveRequest { id: lease }).await.expect("the stream is open");
    let mut replies = etcd.lease().lease_keep_alive(request).await.expect("a stream").into_inner();
    assert_eq!(replies.message().await.expect("no error").expect("a reply").ttl, LONG_S);
    cluster.kill9(1);
    cluster.kill9(2);
    let ended = tokio::time::timeout(WAIT_TIMEOUT, replies.message()).await.expect("the stream ends");
    let ended = ended.expect_err("without a leader");
    assert_eq!((ended.code(), ended.message()), (Code::Unavailable, "etcdserver: no leader"));
}
