//! The fast path for the most frequent calls. It serves them without a router, without streams, and without the
//! buffers that tonic keeps for calls of any length.
//!
//! A unary call has one message in each direction, after five bytes with a flag and a length (gRPC over
//! HTTP/2, "Length-Prefixed-Message"). If a body does not look like that, because it is compressed, too large
//! or broken, the call goes to tonic's service, which knows all of gRPC and refuses what it must.

use std::sync::Arc;

use axum::BoxError;
use axum::body::{Body, Bytes};
use bytes::{BufMut, BytesMut};
use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use prost::Message;
use tonic::Status;
use tower::ServiceExt;

use super::range::RangeReply;
use super::{Api, Refused, Result};
use crate::calls;
use bellwether_api::credentials::OwnedHead;
use bellwether_api::memory::ArrivingBody;
use bellwether_api::policy::Call;
use bellwether_api::{ReplyBody, RequestBody};
use bellwether_base::env::net::Remote;
use bellwether_etcd_api::etcdserverpb::RangeRequest;
use bellwether_node::Budget;

/// The size of a message's flag and length.
pub(super) const PREFIX_BYTES: usize = 5;
/// A message of up to this many bytes is copied. A slice would keep the connection from using its whole read
/// buffer for the next read.
const COPIED_BYTES: usize = 4096;
/// The only flag that this module reads.
pub(super) const NOT_COMPRESSED: u8 = 0;
pub(super) const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const OK: HeaderValue = HeaderValue::from_static("0");

/// The calls that take the fast path.
const RANGE: &str = "KV/Range";
const PUT: &str = "KV/Put";
const DELETE_RANGE: &str = "KV/DeleteRange";
const TXN: &str = "KV/Txn";

fn find(path: &str) -> Option<&'static Call> {
    let is_kv = path.starts_with("/etcdserverpb.KV/");
    let call = if is_kv { calls::find_call(path) } else { None };
    call.filter(|call| [RANGE, PUT, DELETE_RANGE, TXN].contains(&call.label()))
}

/// The entry to the KV service that bypasses the router.
#[derive(Clone)]
pub struct Direct {
    api: Api,
    /// The router with tonic's services.
    by_router: axum::Router,
    remote: Option<Arc<Remote>>,
}

impl Direct {
    pub(super) fn new(api: Api, by_router: axum::Router) -> Self {
        Self { api, by_router, remote: None }
    }

    /// The router in which ranges take the fast path, so that a long reply comes in parts.
    pub(super) fn into_router(self) -> axum::Router {
        let by_router = self.by_router.clone();
        let range = async move |request: Request<Body>| ReplyBody::into_router(self.dispatch(request).await);
        by_router.route(&format!("/etcdserverpb.{RANGE}"), axum::routing::post(range))
    }

    /// The entry for a request on this connection. An extension of the request would cost allocations.
    #[must_use]
    pub fn on(&self, remote: &Arc<Remote>) -> Self {
        Self { remote: Some(remote.clone()), ..self.clone() }
    }

    /// Whether [`Direct::dispatch`] serves this request.
    pub fn takes<B>(request: &Request<B>) -> bool {
        find(request.uri().path()).is_some()
    }

    pub fn dispatch<B: RequestBody>(self, request: Request<B>) -> impl Future<Output = Response<ReplyBody>> {
        // Outside the future, which would otherwise keep room for both the request and its parts.
        let (parts, mut body) = request.into_parts();
        async move {
            let most = self.api.max_message_bytes();
            let (read, held) = match read(&mut body, most, &self.api.common.budgets.bodies).await {
                Ok(arrived) => arrived.finish(),
                Err(status) => return refused(status),
            };
            let (Some(call), Some(message)) = (find(parts.uri.path()), plain_message(&read, most)) else {
                // The router counts the body again.
                drop(held);
                return self.by_router(parts, read, body).await;
            };
            let remote = self.remote.or_else(|| parts.extensions.get().cloned());
            let (api, kept) =
                (&self.api, OwnedHead { headers: parts.headers, extensions: parts.extensions, remote });
            match call.label() {
                RANGE => range(api, call, kept, message).await,
                PUT => unary(api, call, kept, message, async |api, it| api.put(it).await).await,
                DELETE_RANGE => {
                    unary(api, call, kept, message, async |api, it| api.delete_range(it).await).await
                }
                _ => unary(api, call, kept, message, async |api, it| api.txn(it).await).await,
            }
        }
    }

    /// Passes the request on to the router: first the bytes that have been read, then the rest of the body.
    async fn by_router<B: RequestBody>(self, mut parts: Parts, read: Bytes, rest: B) -> Response<ReplyBody> {
        if let Some(remote) = self.remote {
            parts.extensions.insert(remote);
        }
        let read = stream::once(std::future::ready(Ok(Frame::data(read))));
        let rest = BodyStream::new(rest).map(|frame| frame.map_err(Into::<BoxError>::into));
        let body = Body::new(StreamBody::new(read.chain(rest)));
        let Ok(response) = self.by_router.oneshot(Request::from_parts(parts, body)).await;
        response.map(ReplyBody::from)
    }
}

/// Reads the body to its end. Stops early if the body is larger than a message may be.
async fn read(
    body: &mut impl RequestBody,
    max_bytes: usize,
    bodies: &Budget,
) -> Result<ArrivingBody, Status> {
    let mut arrived = ArrivingBody::default();
    while !body.is_end_stream()
        && arrived.bytes() <= PREFIX_BYTES + max_bytes
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|_| Status::cancelled("the request body ended early"))?;
        let Ok(data) = frame.into_data() else { continue };
        let is_copied = arrived.bytes() == 0 && data.len() <= COPIED_BYTES;
        arrived
            .push(if is_copied { Bytes::copy_from_slice(&data) } else { data }, bodies)
            .map_err(Refused::from)?;
    }
    Ok(arrived)
}

/// The message, if the body is a single message that is uncompressed and not too large.
fn plain_message(body: &Bytes, max_bytes: usize) -> Option<Bytes> {
    let (prefix, message) = body.split_first_chunk::<PREFIX_BYTES>()?;
    let [NOT_COMPRESSED, length @ ..] = *prefix else { return None };
    let whole = u32::from_be_bytes(length) as usize == message.len();
    (whole && message.len() <= max_bytes).then(|| body.slice(PREFIX_BYTES..))
}

/// Answers a call, from the encoded message to the complete reply.
async fn unary<Q: Message + Default, T: Message, F: Future<Output = Result<T>>>(
    api: &Api,
    call: &'static Call,
    kept: OwnedHead,
    message: Bytes,
    work: impl FnOnce(Api, Q) -> F,
) -> Response<ReplyBody> {
    let answer = match Q::decode(message) {
        Ok(message) => api.handle_call(call, kept.head(), message, work).await,
        Err(error) => Err(Status::internal(error.to_string())),
    };
    answer.and_then(|reply| whole(api, kept.headers, &reply)).unwrap_or_else(refused)
}

/// Answers a range, whose reply may be sent while it is read.
async fn range(api: &Api, call: &'static Call, kept: OwnedHead, message: Bytes) -> Response<ReplyBody> {
    let answer = match RangeRequest::decode(message) {
        Ok(message) => {
            api.handle_call(call, kept.head(), message, async |api: Api, it| api.range_reply(it).await).await
        }
        Err(error) => Err(Status::internal(error.to_string())),
    };
    match answer {
        Ok(RangeReply::Whole(reply)) => whole(api, kept.headers, &reply).unwrap_or_else(refused),
        Ok(RangeReply::Streamed(reply)) => {
            succeeded(kept.headers, ReplyBody::Transfer(reply.into_body(trailers())))
        }
        Err(status) => refused(status),
    }
}

/// A reply that is sent in one piece. `recycled` is explained at [`succeeded`].
fn whole(api: &Api, recycled: HeaderMap, reply: &impl Message) -> Result<Response<ReplyBody>, Status> {
    let length = reply.encoded_len();
    let Ok(prefix) = u32::try_from(length) else {
        return Err(Status::resource_exhausted("the reply is larger than gRPC's four gigabytes"));
    };
    let mut frame = begin_frame(prefix, length);
    reply.encode(&mut frame).map_err(|error| Status::internal(error.to_string()))?;
    Ok(succeeded(recycled, ReplyBody::message(api.common.budgets.replies.count(frame.freeze()), trailers())))
}

/// A buffer with the prefix of a message of `length` bytes, and with `room` for the bytes that follow in it.
pub(super) fn begin_frame(length: u32, room: usize) -> BytesMut {
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + room);
    frame.put_u8(NOT_COMPRESSED);
    frame.put_u32(length);
    frame
}

fn refused(status: Status) -> Response<ReplyBody> {
    status.into_http::<Body>().map(ReplyBody::from)
}

fn trailers() -> HeaderMap {
    HeaderMap::from_iter([(Status::GRPC_STATUS, OK)])
}

/// `recycled` is a map that is no longer needed. Its memory serves for the reply's headers.
fn succeeded(recycled: HeaderMap, reply: ReplyBody) -> Response<ReplyBody> {
    let mut response = Response::new(reply);
    let mut head = recycled;
    head.clear();
    head.insert(header::CONTENT_TYPE, GRPC);
    *response.headers_mut() = head;
    response
}

#[cfg(test)]
#[path = "direct_tests.rs"]
mod tests;
