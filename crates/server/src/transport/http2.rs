//! HTTP/2, on top of the h2 crate.
//!
//! A connection first reads everything that has arrived, and then runs the first step of each new request
//! itself. One step is enough for local reads and refusals. Only a request that has to wait becomes a task.
//! hyper would add a task, a body on the heap and one or two reads of the clock to each request;
//! docs/adr/0019 has the costs.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use axum::body::{Bytes, HttpBody};
use h2::server::{Connection, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Response, header};
use hyper::body::Frame;
use tokio::time::{Instant, Sleep};

use super::Application;
use super::connection::Requests;
use super::leftover::{Leftover, MAX_HTTP2_BYTES, discard, is_grpc, make_drainable};
use super::preface::MonitoredStream;
use super::reply::TrackedBody;
use bellwether_api::limits::{self, Limits};
use bellwether_api::never_indexed;
use bellwether_base::env::clock::http_date;
use bellwether_node::SMALL_BYTES;

/// Bytes beyond the client's windows that may be queued before a stream has to wait.
const MAX_QUEUED_BYTES: usize = 400 * 1024;
/// Limit of streams that the server has reset and to which the client still sends. A client with more of them
/// is cut off.
const MAX_RESET_STREAMS: usize = 1024;

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

fn builder(limits: &Limits, is_member: bool) -> h2::server::Builder {
    let scale = if is_member { limits::H2_MEMBER_WINDOW_FACTOR } else { 1 };
    let (frame_bytes, queued_bytes) = match is_member {
        true => (limits::H2_FRAME_BYTES, MAX_QUEUED_BYTES),
        false => {
            let bytes = limits.buffer_bytes;
            (u32::try_from(bytes).expect("a small buffer"), MAX_QUEUED_BYTES.min(2 * bytes))
        }
    };
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(limits::H2_STREAM_WINDOW_FRAMES * frame_bytes * scale)
        .initial_connection_window_size(limits::H2_CONNECTION_WINDOW_FRAMES * frame_bytes * scale)
        .data_frame_budget(limits::H2_SMALL_FRAMES_BYTES)
        .max_frame_size(frame_bytes)
        .max_concurrent_streams(limits.max_streams + limits::H2_REFUSED_STREAMS)
        .max_header_list_size(u32::try_from(limits.max_header_bytes).unwrap_or(u32::MAX))
        .max_send_buffer_size(queued_bytes)
        .max_local_error_reset_streams(Some(MAX_RESET_STREAMS));
    if let Some(memory) = limits.reset_stream_duration {
        builder.reset_stream_duration(memory);
    }
    builder
}

/// Serves the connection until it ends, or the client is gone, or, while the server drains, the current
/// requests are answered.
pub(crate) async fn serve<A: Application>(io: MonitoredStream, requests: &Requests<A>) {
    // Here and below, an error is the client's fault, and h2 has already reported it to the client.
    let Ok(mut connection) = builder(requests.limits(), requests.activity().is_member()).handshake(io).await
    else {
        return;
    };
    let mut pings = connection.ping_pong().map(|pings| Pings::new(pings, requests.limits()));
    let mut draining = pin!(requests.draining());
    let (mut drains, mut begun) = (false, Vec::new());
    poll_fn(|cx| {
        if !drains && draining.as_mut().poll(cx).is_ready() {
            drains = true;
            connection.graceful_shutdown();
        }
        let accepted = poll_accepted(&mut connection, requests, &mut begun, cx);
        begin(&mut begun);
        if accepted.is_pending()
            && let Some(pings) = &mut pings
        {
            return pings.poll_gone(requests, cx);
        }
        accepted
    })
    .await;
}

/// Takes all requests that have arrived. Ready when the connection has ended.
fn poll_accepted<A: Application>(
    connection: &mut Connection<MonitoredStream, Bytes>,
    requests: &Requests<A>,
    begun: &mut Vec<Work>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    while let Some(Ok((request, reply))) = ready!(connection.poll_accept(cx)) {
        let (request, leftover) = make_drainable(request.map(Http2Body));
        let answer = requests.handle(request);
        begun.push(Box::pin(async move { drop(respond(answer, leftover, reply).await) }));
    }
    Poll::Ready(())
}

/// Runs the first step of each request. A reply wakes the connection.
fn begin(works: &mut Vec<Work>) {
    for mut work in works.drain(..) {
        // No waker is needed, because the new task polls the request again.
        if work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            tokio::spawn(work);
        }
    }
}

/// Sends the response, unless the client resets the stream first.
async fn respond(
    answer: impl Future<Output = Response<TrackedBody>>,
    leftover: Leftover<Http2Body>,
    mut reply: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let mut answer = pin!(answer);
    let response = unless_reset(|cx| answer.as_mut().poll(cx), |cx| reply.poll_reset(cx));
    let (mut head, body) = response.await?.into_parts();
    let unread = leftover.drain(MAX_HTTP2_BYTES).await;

    // HTTP/2 does not have this header.
    head.headers.remove(header::CONNECTION);
    add_date(&mut head.headers);
    let is_whole = body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_whole) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert_with(|| length.into());
    }
    let sent = reply.send_response(Response::from_parts(head, ()), is_whole);
    let stream = sent.inspect_err(|_| reply.send_reset(Reason::INTERNAL_ERROR))?;
    if !is_whole {
        send(body, stream).await?;
    }

    // A client that is still sending gets time to read the response before its stream is reset.
    if let Some(mut unread) = unread {
        Box::pin(discard(&mut unread, MAX_HTTP2_BYTES)).await;
    }
    Ok(())
}

/// Adds the time to a reply over plain HTTP, as hyper does for HTTP/1.1. Replies to gRPC calls have none, as
/// in etcd.
fn add_date(headers: &mut HeaderMap) {
    if !is_grpc(headers)
        && let Ok(date) = HeaderValue::try_from(http_date())
    {
        headers.insert(header::DATE, never_indexed(date));
    }
}

/// Sends the body at the pace of the client.
async fn send(mut body: TrackedBody, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = unless_reset(|cx| Pin::new(&mut body).poll_frame(cx), |cx| stream.poll_reset(cx));
        let frame = match frame.await? {
            Some(Ok(frame)) => frame,
            Some(Err(_)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return stream.send_data(Bytes::new(), true),
        };
        match frame.into_data() {
            Ok(data) => {
                if !data.is_empty() {
                    wait_for_capacity(&mut stream).await?;
                }
                let (is_last, is_long) = (body.is_end_stream(), data.len() > SMALL_BYTES);
                stream.send_data(data, is_last)?;
                if is_last {
                    return Ok(());
                }
                // To ask for the next message would count as having read this one, and there may never be another.
                if is_long && body.is_stream() {
                    wait_for_capacity(&mut stream).await?;
                }
            }
            Err(frame) => {
                if let Ok(trailers) = frame.into_trailers() {
                    return stream.send_trailers(trailers);
                }
            }
        }
    }
}

/// The result of the work, or an error if the client resets the stream first.
async fn unless_reset<T>(
    mut work: impl FnMut(&mut Context<'_>) -> Poll<T>,
    mut reset: impl FnMut(&mut Context<'_>) -> Poll<Result<Reason, h2::Error>>,
) -> Result<T, h2::Error> {
    poll_fn(|cx| match work(cx) {
        Poll::Ready(done) => Poll::Ready(Ok(done)),
        Poll::Pending => Poll::Ready(Err(ready!(reset(cx))?.into())),
    })
    .await
}

/// Waits until the client accepts more data on this stream. The stream asks for only one byte: all available
/// data may then be queued, and a stream that waits does not reserve a part of the connection's window that
/// others could use.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        match poll_fn(|cx| stream.poll_capacity(cx)).await {
            Some(more) => more?,
            // The stream was reset.
            None => return Err(Reason::CANCEL.into()),
        };
    }
    Ok(())
}

/// The body of a request.
pub(crate) struct Http2Body(RecvStream);

impl HttpBody for Http2Body {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        match ready!(self.0.poll_data(cx)) {
            Some(data) => {
                let data = data?;
                self.0.flow_control().release_capacity(data.len())?;
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
            None => Poll::Ready(ready!(self.0.poll_trailers(cx))?.map(Frame::trailers).map(Ok)),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }
}

/// Keeps proxies from closing a quiet connection, and distinguishes an idle client from one that is stalled or gone.
struct Pings {
    pings: PingPong,
    interval: Duration,
    timeout: Duration,
    /// The time at which the unanswered ping was sent.
    sent: Option<Instant>,
    /// Ends when the next check is due.
    timer: Pin<Box<Sleep>>,
}

impl Pings {
    fn new(pings: PingPong, limits: &Limits) -> Self {
        let (interval, timeout) = (limits.ping_interval, limits.ping_timeout);
        Self { pings, interval, timeout, sent: None, timer: Box::pin(tokio::time::sleep(interval)) }
    }

    /// Ready when the client is gone.
    fn poll_gone<A: Application>(&mut self, requests: &Requests<A>, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if self.sent.is_some() && self.pings.poll_pong(cx).is_ready() {
                self.sent = None;
            }
            ready!(self.timer.as_mut().poll(cx));
            let (now, heard) = (Instant::now(), requests.activity().received_at());
            let next = match self.sent {
                // Any bytes from the client are a sign of life, because the ping's acknowledgement may be behind a long
                // body.
                Some(sent) => heard.max(sent) + self.timeout,
                None => heard + self.interval,
            };
            if next > now {
                self.timer.as_mut().reset(next);
            } else if self.sent.is_some() && !requests.must_answer_pings() {
                self.timer.as_mut().reset(now + self.timeout);
            } else if self.sent.is_some() || self.pings.send_ping(Ping::opaque()).is_err() {
                return Poll::Ready(());
            } else {
                self.sent = Some(now);
                self.timer.as_mut().reset(now + self.timeout);
            }
        }
    }
}
