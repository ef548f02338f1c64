//! gRPC over one HTTP/2 connection, with as few steps as possible.
//!
//! A message is framed and passed to the connection. One task drives the connection for all its users, and the bytes of
//! a reply return to the caller. There is no queue, no retry and no load balancing, because the generator shares its
//! cores with the servers that it measures. Through tonic's channel, the same requests took 1.7 to 1.9 times the CPU
//! time (64 clients on 3 connections, and on one connection each).

use std::future::poll_fn;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, TE};
use http::uri::PathAndQuery;
use http::{Method, Request, Response, StatusCode, Uri, Version};
use prost::Message;

use crate::target::coalesce::Coalescing;
use crate::target::{Address, Driver};

/// The receive window of a connection. It has room for ranges of 1,000 values by many clients, so that no
/// request waits for it.
const WINDOW_BYTES: u32 = 16 << 20;
/// The size of a message's flag (compressed or not) and length.
const FRAME_HEADER_BYTES: usize = 5;

/// A handle to a shared connection. The connection closes when its last handle is dropped.
#[derive(Clone)]
pub struct Channel {
    sender: SendRequest<Bytes>,
    head: Request<()>,
    /// The method that was called last, because most users call only one.
    path: &'static str,
}

impl Channel {
    pub async fn open(address: &Address, driver: Driver) -> Result<Self> {
        let stream = address.connect(b"h2").await?;
        let (sender, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(Coalescing(stream))
            .await
            .with_context(|| format!("speaking HTTP/2 with {}", address.authority))?;
        // The users of the connection also receive its errors.
        driver.drive(connection);
        Ok(Self { sender, head: head(address)?, path: "" })
    }

    /// Whether requests can still be sent.
    pub(crate) async fn is_alive(&mut self) -> bool {
        poll_fn(|context| self.sender.poll_ready(context)).await.is_ok()
    }

    /// Sends one message, and returns the message of the reply.
    pub async fn call<Q: Message, R: Message + Default>(
        &mut self,
        path: &'static str,
        message: &Q,
    ) -> Result<R> {
        let (reply, mut body) = self.begin(path).await?;
        body.send_data(frame(message)?, true)?;
        let mut replies = Replies::new(reply.await?)?;
        let message = replies.next().await?.context("a reply without a message")?;
        // The status of the call follows the message.
        ensure!(replies.next::<R>().await?.is_none(), "two replies to one request");
        Ok(message)
    }

    /// Like [`Self::call`], for replies of any size. Returns the number of bytes and keeps none of them.
    pub async fn count_reply<Q: Message>(&mut self, path: &'static str, message: &Q) -> Result<u64> {
        let (reply, mut body) = self.begin(path).await?;
        body.send_data(frame(message)?, true)?;
        Replies::new(reply.await?)?.count().await
    }

    /// Starts a call with messages in both directions. This is the first message.
    pub async fn stream<Q: Message>(
        &mut self,
        path: &'static str,
        message: &Q,
    ) -> Result<(Requests, Replies)> {
        let (reply, body) = self.begin(path).await?;
        let mut requests = Requests(body);
        requests.send(message)?;
        Ok((requests, Replies::new(reply.await?)?))
    }

    async fn begin(&mut self, path: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        poll_fn(|context| self.sender.poll_ready(context)).await?;
        if self.path != path {
            let mut parts = std::mem::take(self.head.uri_mut()).into_parts();
            parts.path_and_query = Some(PathAndQuery::from_static(path));
            *self.head.uri_mut() = Uri::from_parts(parts).context("a whole URL")?;
            self.path = path;
        }
        Ok(self.sender.send_request(self.head.clone(), false)?)
    }
}

/// The head of all requests to this node, without the method's path.
fn head(address: &Address) -> Result<Request<()>> {
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    *request.uri_mut() = Uri::builder()
        .scheme(address.scheme())
        .authority(address.authority.clone())
        .path_and_query(PathAndQuery::from_static("/"))
        .build()
        .context("a whole URL")?;
    request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
    address.add_token(request.headers_mut());
    Ok(request)
}

fn frame<M: Message>(message: &M) -> Result<Bytes> {
    let bytes = message.encoded_len();
    let mut frame = BytesMut::with_capacity(FRAME_HEADER_BYTES + bytes);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(bytes).context("a message of 4 GiB")?);
    message.encode(&mut frame)?;
    Ok(frame.freeze())
}

/// The side of a stream that we write. The stream may end when this is dropped.
pub struct Requests(SendStream<Bytes>);

impl Requests {
    pub fn send<Q: Message>(&mut self, message: &Q) -> Result<()> {
        Ok(self.0.send_data(frame(message)?, false)?)
    }
}

/// The receiving side of a call or a stream.
pub struct Replies {
    body: RecvStream,
    /// The bytes that arrived last. Most messages arrive whole, and are used without a copy.
    last_chunk: Bytes,
    /// Earlier bytes, which are not a whole message yet.
    buffered: BytesMut,
}

impl Replies {
    fn new(reply: Response<RecvStream>) -> Result<Self> {
        let (head, body) = reply.into_parts();
        ensure!(head.status == StatusCode::OK, "HTTP status {}", head.status);
        // A call that failed immediately has its status in the headers.
        check(&head.headers)?;
        Ok(Self { body, last_chunk: Bytes::new(), buffered: BytesMut::new() })
    }

    /// Returns the next message, or `None` if the call has ended successfully.
    pub async fn next<R: Message + Default>(&mut self) -> Result<Option<R>> {
        loop {
            if self.buffered.is_empty()
                && let Some(message) = take_message(&mut self.last_chunk)?
            {
                return Ok(Some(R::decode(message)?));
            }
            self.buffered.extend_from_slice(&std::mem::take(&mut self.last_chunk));
            if let Some(message) = take_message(&mut self.buffered)? {
                return Ok(Some(R::decode(message)?));
            }
            let Some(bytes) = self.body.data().await else { break };
            self.last_chunk = bytes?;
            self.body.flow_control().release_capacity(self.last_chunk.len())?;
        }
        ensure!(self.buffered.is_empty(), "the reply ends inside a message");
        self.end().await?;
        Ok(None)
    }

    async fn count(mut self) -> Result<u64> {
        let mut count = 0;
        while let Some(bytes) = self.body.data().await {
            let bytes = bytes?.len();
            self.body.flow_control().release_capacity(bytes)?;
            count += bytes as u64;
        }
        self.end().await?;
        Ok(count)
    }

    /// Reads the status of the call, which follows the last message.
    async fn end(&mut self) -> Result<()> {
        let trailers = self.body.trailers().await?.context("the reply ends without a status")?;
        check(&trailers)
    }
}

/// Takes the first message if it has arrived completely.
fn take_message(buffered: &mut impl Buf) -> Result<Option<Bytes>> {
    let Some(mut head) = buffered.chunk().get(..FRAME_HEADER_BYTES) else { return Ok(None) };
    ensure!(head.get_u8() == 0, "a compressed message, which nobody asked for");
    let bytes = head.get_u32() as usize;
    if buffered.remaining() < FRAME_HEADER_BYTES + bytes {
        return Ok(None);
    }
    buffered.advance(FRAME_HEADER_BYTES);
    Ok(Some(buffered.copy_to_bytes(bytes)))
}

fn check(headers: &HeaderMap) -> Result<()> {
    if headers.get("grpc-status").is_none_or(|status| status == "0") {
        return Ok(());
    }
    match tonic::Status::from_header_map(headers) {
        Some(status) => Err(anyhow!("{:?}: {}", status.code(), status.message())),
        None => bail!("a gRPC status that can't be read"),
    }
}

#[cfg(test)]
mod tests {
    use bellwether_etcd_api::etcdserverpb::RangeResponse;
    use bellwether_etcd_api::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn messages_come_in_any_pieces() {
        let row = KeyValue { key: Bytes::from_static(b"row"), ..KeyValue::default() };
        let message = RangeResponse { kvs: vec![row; 3], count: 3, ..RangeResponse::default() };
        let framed = frame(&message).expect("small");
        let two = [&framed[..], &framed[..]].concat();
        let (mut buffered, mut found) = (BytesMut::new(), 0);
        for byte in two {
            buffered.put_u8(byte);
            if let Some(bytes) = take_message(&mut buffered).expect("well framed") {
                assert_eq!(RangeResponse::decode(bytes).expect("the same"), message);
                found += 1;
            }
        }
        assert_eq!((found, buffered.len()), (2, 0));
    }

    #[test]
    fn an_empty_message_is_decoded() {
        let mut buffered = BytesMut::from(&frame(&KeyValue::default()).expect("small")[..]);
        assert_eq!(take_message(&mut buffered).expect("well framed"), Some(Bytes::new()));
    }

    #[test]
    fn a_status_other_than_0_is_an_error_with_its_message() {
        let mut headers = HeaderMap::new();
        check(&headers).expect("no status is no error");
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        headers.insert("grpc-message", HeaderValue::from_static("no%20leader"));
        let error = check(&headers).expect_err("an error").to_string();
        assert_eq!(error, "Unavailable: no leader");
    }
}
