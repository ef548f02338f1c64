//! Serves the calls whose many replies may each be long: watches and `RangeStream`.
//!
//! tonic encodes all messages of a stream in one buffer, which never shrinks. So after one large release, each watcher
//! would keep that much memory for as long as it watches. Here each message has a buffer of its own, which counts in the
//! budget of streams until it is sent. No reply is compressed, which gRPC allows whatever the request was.

use std::convert::Infallible;

use axum::body::Body;
use bytes::{BufMut, BytesMut};
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use tonic::codec::Codec;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::counted::Counted;
use super::direct::{GRPC, NOT_COMPRESSED, PREFIX_BYTES};
use super::long_calls::ResponseStream;
use super::{Api, ENCODING, GZIP, Refused, RpcResult};
use bellwether_node::{Budget, SMALL_BYTES};

/// Whether short messages that are ready at the same time share a frame. To find that out, the next one is begun before
/// the client has read the others, so it must not queue for anything that other requests need.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    Batched,
    OneByOne,
}

pub(crate) async fn serve<Q: Message + Default + 'static, T: Message + 'static>(
    api: Api,
    request: http::Request<Body>,
    framing: Framing,
    open: impl AsyncFnOnce(Api, Request<Streaming<Q>>) -> RpcResult<ResponseStream<T>>,
) -> http::Response<Body> {
    let encoding = match request.headers().get(ENCODING).map(|name| name.as_bytes()) {
        None | Some(b"identity") => None,
        Some(b"gzip") => Some(GZIP),
        Some(_) => return Status::unimplemented("only gzip is supported as a compression").into_http(),
    };
    let (decoder, most) = (ProstCodec::<T, Q>::default().decoder(), Some(api.max_message_bytes()));
    let request = request.map(|body| Streaming::new_request(decoder, body, encoding, most));

    let streams = api.common.budgets.streams.clone();
    let messages = match open(api, Request::from_http(request)).await {
        Ok(messages) => messages.into_inner(),
        Err(status) => return status.into_http(),
    };
    let mut response = http::Response::new(body_of(messages, framing, streams));
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
    response.extensions_mut().insert(Counted);
    response
}

fn body_of<T: Message + 'static>(messages: ResponseStream<T>, framing: Framing, streams: Budget) -> Body {
    let mut messages = messages.fuse();
    Body::new(StreamBody::new(async_stream::stream! {
        let mut failure = None;
        while failure.is_none() && let Some(first) = messages.next().await {
            let (mut frame, mut next) = (BytesMut::new(), Some(first));
            while let Some(message) = next {
                failure = message.and_then(|message| append(&mut frame, &message)).err();
                let has_room = framing == Framing::Batched && failure.is_none() && frame.len() < SMALL_BYTES;
                next = if has_room { messages.next().now_or_never().flatten() } else { None };
            }
            if !frame.is_empty() {
                yield Ok::<_, Infallible>(Frame::data(streams.count(frame.freeze())));
            }
        }

        let mut trailers = HeaderMap::new();
        // Only a message that is no valid header fails, and the code has been added by then.
        let _ = failure.unwrap_or_else(|| Status::ok("")).add_header(&mut trailers);
        yield Ok(Frame::trailers(trailers));
    }))
}

fn append(frame: &mut BytesMut, message: &impl Message) -> Result<(), Status> {
    let length = message.encoded_len();
    let prefix = u32::try_from(length).map_err(|_| Refused::ReplyTooLarge)?;
    frame.reserve(PREFIX_BYTES + length);
    frame.put_u8(NOT_COMPRESSED);
    frame.put_u32(prefix);
    message.encode_raw(frame);
    Ok(())
}
