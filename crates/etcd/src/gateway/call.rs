//! Makes one gRPC call within this process: messages travel in gRPC frames, as on a connection.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use bytes::{Buf, BufMut, Bytes};
use futures::{Stream, StreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use serde::Serialize;
use tonic::{Code, Status};
use tower::ServiceExt;

use super::json::Method;
use super::{Gateway, long_range, reply};
use crate::GRPC_TIMEOUT;
use crate::direct::{PREFIX_BYTES, begin_frame};
use bellwether_api::IsTransfer;
use bellwether_base::env::net::Remote;

/// The prefix of headers that become metadata of the call.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// Headers that become metadata without that prefix.
const METADATA: [HeaderName; 2] = [header::AUTHORIZATION, GRPC_TIMEOUT];
/// Our commands send this header, because their login must count as on our own routes. A page of another origin cannot
/// send it, since no preflight allows it.
const OUR_CLIENT: HeaderName = HeaderName::from_static("x-bellwether-client");

/// The error of a failed call, in the gateway's form.
#[derive(Debug)]
pub(crate) struct Failure(Status);

/// `error` has the same text as `message`, as in etcd 3.5.
#[derive(Serialize)]
struct FailureJson<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
}

/// An error in a stream. The first four fields are those of etcd 3.5.
#[derive(Serialize)]
struct StreamFailureJson<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
    code: i32,
}

impl Failure {
    pub(crate) fn new(status: Status) -> Self {
        Self(status)
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let (code, message) = (self.0.code().into(), self.0.message());
        let json = serde_json::to_string(&FailureJson { error: message, code, message });
        let mut response = reply(http_status(self.0.code()), Body::from(json.unwrap_or_default()));
        // These are the client's own mistakes and lost races, although etcd gives them the status of a failure.
        if self.0.code() == Code::Unknown || message.starts_with(crate::error::LARGER_THAN_MAX) {
            response.extensions_mut().insert(bellwether_api::ByDesign);
        }
        response
    }

    /// The error as a line of its own, for a stream.
    fn into_line(self) -> String {
        let (code, status) = (self.0.code().into(), http_status(self.0.code()));
        let json = serde_json::to_string(&StreamFailureJson {
            grpc_code: code,
            http_code: status.as_u16(),
            message: self.0.message(),
            http_status: status.canonical_reason().unwrap_or_default(),
            code,
        });
        format!("{{\"error\":{}}}\n", json.unwrap_or_default())
    }
}

/// The HTTP status that grpc-gateway has for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The requests in the JSON documents of a whole body.
pub(crate) fn requests_in(method: &Method, body: &[u8]) -> Result<Body, Failure> {
    let messages = method.encode(body).map_err(|error| Failure::new(invalid(&error)))?;
    let frames =
        futures::stream::iter(messages.into_iter().map(|message| Ok::<_, Infallible>(frame(&message))));
    Ok(match method.keeps_request_stream_open() {
        true => Body::new(StreamBody::new(frames.chain(futures::stream::pending()))),
        false => Body::new(StreamBody::new(frames)),
    })
}

/// The requests in the messages of a WebSocket, each as soon as it has arrived. A message that is not valid
/// ends the call.
pub(crate) fn requests_of_socket(method: Arc<Method>, mut messages: Body) -> Body {
    Body::new(StreamBody::new(async_stream::stream! {
        while let Some(Ok(message)) = messages.frame().await {
            let Ok(message) = message.into_data() else { continue };
            match method.encode(&message) {
                Ok(requests) => for request in requests {
                    yield Ok(frame(&request));
                },
                Err(error) => {
                    yield Err(invalid(&error));
                    return;
                }
            }
        }
    }))
}

fn invalid(error: &serde_json::Error) -> Status {
    Status::invalid_argument(error.to_string())
}

fn invalid_reply() -> Failure {
    Failure::new(Status::internal("the service sent an invalid reply"))
}

/// Calls the method. `requests` are its messages, in gRPC frames.
pub(super) async fn call(
    Gateway { services, method, converter, budgets, .. }: Gateway,
    parts: &Parts,
    requests: Body,
) -> Result<Response<Body>, Failure> {
    let mut request = grpc_request(&method, requests);
    request.headers_mut().extend(metadata(&parts.headers));
    // For etcd's clients, a certificate identifies no user in the gateway, as in etcd. A user without a certificate is
    // one whose login the member that relays this request has checked.
    if let Some(remote) = parts.extensions.get::<Arc<Remote>>() {
        let is_ours = parts.headers.contains_key(OUR_CLIENT);
        let user = remote.user.clone().filter(|_| is_ours || remote.certificate.is_none());
        let remote = Remote { user, is_outsider: remote.is_outsider, ..Remote::new(remote.address) };
        request.extensions_mut().insert(Arc::new(remote));
    }
    let Ok(response) = services.oneshot(request).await;
    if let Some(status) =
        Status::from_header_map(response.headers()).filter(|status| status.code() != Code::Ok)
    {
        return Err(Failure::new(status));
    }
    if response.extensions().get::<IsTransfer>().is_some() {
        let mut long =
            reply(StatusCode::OK, long_range::to_json(converter, method, response.into_body(), budgets));
        long.extensions_mut().insert(IsTransfer);
        return Ok(long);
    }

    let mut responses = Box::pin(messages_of(response.into_body()));
    if method.is_server_streaming() {
        let lines = async_stream::stream! {
            while let Some(message) = responses.next().await {
                let json = match message {
                    Ok(message) => converter.to_json(&method, message).await.ok_or_else(invalid_reply),
                    Err(status) => Err(Failure::new(status)),
                };
                let line = json.map_or_else(Failure::into_line, |json| format!("{{\"result\":{json}}}\n"));
                yield Ok::<_, Infallible>(budgets.streams.count(line.into()));
            }
        };
        let mut stream = reply(StatusCode::OK, Body::from_stream(lines));
        bellwether_api::unbuffered(stream.headers_mut());
        return Ok(stream);
    }
    let message = match responses.next().await {
        Some(message) => message.map_err(Failure::new)?,
        None => return Err(Failure::new(Status::internal("the service sent an empty reply"))),
    };
    let json = converter.to_json(&method, message).await.ok_or_else(invalid_reply)?;
    Ok(reply(StatusCode::OK, Body::from(budgets.replies.count(json.into()))))
}

/// The metadata in a request's headers. The headers of gRPC itself are left out, because the gateway sets
/// them.
fn metadata(headers: &HeaderMap) -> impl Iterator<Item = (HeaderName, HeaderValue)> {
    let is_ours = |name: &str| name.starts_with("grpc-") || ["content-type", "te"].contains(&name);
    headers.iter().filter_map(move |(name, value)| {
        let name = match name.as_str().strip_prefix(METADATA_PREFIX) {
            Some(name) if is_ours(name) => return None,
            Some(name) => name.parse().ok()?,
            None => METADATA.contains(name).then(|| name.clone())?,
        };
        Some((name, value.clone()))
    })
}

fn grpc_request(method: &Method, body: Body) -> Request<Body> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.version_mut() = http::Version::HTTP_2;
    *request.uri_mut() = method.path().parse().unwrap_or_default();
    let headers: &mut HeaderMap = request.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    request
}

fn frame(message: &[u8]) -> Frame<Bytes> {
    // The length fits into 32 bits, because the body with the message has a limit.
    let mut framed = begin_frame(u32::try_from(message.len()).unwrap_or(u32::MAX), message.len());
    framed.put_slice(message);
    Frame::data(framed.freeze())
}

/// The messages of a response, followed by its error if it ends with one.
fn messages_of(body: Body) -> impl Stream<Item = Result<Bytes, Status>> {
    async_stream::try_stream! {
        let mut body = body;
        while let Some(next) = body.frame().await {
            let next = next.map_err(|error| Status::unavailable(error.to_string()))?;
            if let Some(trailers) = next.trailers_ref() {
                match Status::from_header_map(trailers) {
                    Some(status) if status.code() != Code::Ok => Err(status)?,
                    _ => break,
                }
            }
            // The services put only whole messages into a frame. A slice stays counted while it waits to be converted.
            let mut data = next.into_data().unwrap_or_default();
            while !data.is_empty() {
                yield take_message(&mut data).ok_or_else(|| invalid_reply().0)?;
            }
        }
    }
}

fn take_message(buffer: &mut Bytes) -> Option<Bytes> {
    let (&[_, length @ ..], rest) = buffer.split_first_chunk::<PREFIX_BYTES>()?;
    let length = u32::from_be_bytes(length) as usize;
    if rest.len() < length {
        return None;
    }
    buffer.advance(PREFIX_BYTES);
    Some(buffer.split_to(length))
}
