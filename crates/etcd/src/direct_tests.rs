use http_body_util::BodyExt;
use prost::Message;
use tower::ServiceExt;

use super::*;
use bellwether_api::admission::Admission;
use bellwether_etcd_api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, PutResponse, RangeRequest, TxnRequest,
};
use bellwether_node::Caller;
use bellwether_node::testing::leading_node;

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE_RANGE: &str = "/etcdserverpb.KV/DeleteRange";
const TXN: &str = "/etcdserverpb.KV/Txn";

async fn direct() -> Direct {
    let node = leading_node().await;
    let admission = Admission::of(&node);
    let session = node.session(Caller::Anybody);
    let budgets = bellwether_api::memory::Budgets::of(&session);
    crate::services(
        session,
        admission.into(),
        bellwether_api::admission::LongCalls::of(&node),
        Default::default(),
        budgets.into(),
        &mut Default::default(),
    )
    .0
}

fn frame(flag: u8, message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("small").to_be_bytes();
    [&[flag], &length[..], message].concat()
}

fn message(message: &impl Message) -> Vec<u8> {
    frame(NOT_COMPRESSED, &message.encode_to_vec())
}

fn request(path: &str, frames: &[&[u8]]) -> Request<Body> {
    let frames: Vec<_> =
        frames.iter().map(|frame| Ok::<_, BoxError>(Bytes::copy_from_slice(frame))).collect();
    let request = Request::post(path).header(header::CONTENT_TYPE, GRPC).header("hasleader", "true");
    request.body(Body::from_stream(stream::iter(frames))).expect("a request")
}

/// Everything that a client sees: head, messages, trailers.
async fn read_whole(
    response: Response<impl Into<ReplyBody>>,
) -> (http::StatusCode, HeaderMap, Bytes, Option<HeaderMap>) {
    let (parts, body) = response.into_parts();
    let whole = body.into().collect().await.expect("a whole body");
    let trailers = whole.trailers().cloned();
    (parts.status, parts.headers, whole.to_bytes(), trailers)
}

#[tokio::test(start_paused = true)]
async fn the_fast_path_and_the_router_respond_identically() {
    let direct = direct().await;
    let put = message(&PutRequest { key: "k".into(), value: vec![7; 10_000].into(), ..Default::default() });
    assert_eq!(direct.clone().dispatch(request(PUT, &[&put])).await.status(), 200);

    // None of these requests changes anything, so both paths find the same data.
    let found = message(&RangeRequest { key: "k".into(), ..Default::default() });
    let local = message(&RangeRequest { key: "k".into(), serializable: true, ..Default::default() });
    let future = message(&RangeRequest { key: "k".into(), revision: 1 << 40, ..Default::default() });
    let keyless = message(&PutRequest::default());
    let huge = message(&PutRequest { key: "k".into(), value: vec![0; 3 << 20].into(), ..Default::default() });
    let large =
        message(&PutRequest { key: "k".into(), value: vec![0; 7 << 18].into(), ..Default::default() });
    let nothing = message(&DeleteRangeRequest { key: "absent".into(), ..Default::default() });
    let compares = vec![Compare { key: "k".into(), ..Default::default() }];
    let txn = message(&TxnRequest { compare: compares, ..Default::default() });
    let (compressed, broken) = (frame(1, &found[5..]), frame(0, &[0xff; 9]));
    let twice = [&found[..], &found[..]].concat();
    let calls: &[(&str, &[&[u8]])] = &[
        (RANGE, &[&found]),
        (RANGE, &[&local]),
        (RANGE, &[&found[..3], &found[3..6], &found[6..]]),
        (RANGE, &[&future]),
        (PUT, &[&keyless]),
        (PUT, &[&huge]),
        (PUT, &[&huge[..9], &huge[9..]]),
        (PUT, &[&large]),
        (DELETE_RANGE, &[&nothing]),
        (TXN, &[&txn]),
        (RANGE, &[&compressed]),
        (RANGE, &[&broken]),
        (RANGE, &[&twice]),
        (RANGE, &[&found[..found.len() - 1]]),
        (RANGE, &[&found[..4]]),
        (RANGE, &[]),
    ];
    for (number, (path, frames)) in calls.iter().enumerate() {
        let short = read_whole(direct.clone().dispatch(request(path, frames)).await).await;
        let Ok(long) = direct.by_router.clone().oneshot(request(path, frames)).await;
        assert_eq!(short, read_whole(long).await, "call {number}, {path}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_is_one_revision_on_either_path() {
    let direct = direct().await;
    let put = message(&PutRequest { key: "k".into(), value: "v".into(), ..Default::default() });
    let revision = |(_, _, body, _): (http::StatusCode, HeaderMap, Bytes, Option<HeaderMap>)| {
        let reply = PutResponse::decode(&body[PREFIX_BYTES..]).expect("a reply");
        reply.header.expect("a header").revision
    };
    let short = revision(read_whole(direct.clone().dispatch(request(PUT, &[&put])).await).await);
    let Ok(long) = direct.by_router.clone().oneshot(request(PUT, &[&put])).await;
    assert_eq!(revision(read_whole(long).await), short + 1);
}

/// A transfer may last as long as its client reads, and counts among the long calls.
#[tokio::test(start_paused = true)]
async fn only_a_long_range_is_a_transfer() {
    let direct = direct().await;
    for key in 0..8 {
        let (key, value) = (format!("k{key}").into(), vec![7; 300_000].into());
        let put = message(&PutRequest { key, value, ..Default::default() });
        assert_eq!(direct.clone().dispatch(request(PUT, &[&put])).await.status(), 200);
    }
    for (end, is_long) in [("k1", false), ("l", true)] {
        let range = message(&RangeRequest { key: "k".into(), range_end: end.into(), ..Default::default() });
        let reply = direct.clone().dispatch(request(RANGE, &[&range])).await;
        assert_eq!(matches!(reply.body(), ReplyBody::Transfer(_)), is_long, "up to {end}");
    }
}
