//! The JSON gateway: etcd's services for clients such as curl, which do not speak gRPC.
//!
//! The table of calls maps paths to calls. A `POST` to such a path becomes a gRPC call on the same services: [`json`]
//! turns the JSON into the call's message by the names in the descriptors, and [`call`] sends the message through the
//! services' router. Each message of the response becomes JSON again. Bytes are base64, 64-bit numbers are strings,
//! and fields without a value are left out. A stream answers with one JSON object per line, each under `result`. A
//! [`long_range`] is sent while it is read. Calls whose clients send several requests also work over a WebSocket
//! (`server/websocket.rs`).

mod call;
mod document;
mod json;
mod long_range;

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::response::Redirect;
use axum::routing::{any, post};
use futures::StreamExt;
use http::request::Parts;
use http::{Request, Response, StatusCode, Uri};
use tonic::Status;

use super::Refused;
use crate::calls::{CALLS, JSON_PREFIX as PREFIX, OLD_JSON_PREFIX as OLD_PREFIX};
use bellwether_api::FromSocket;
use bellwether_api::cors;
use bellwether_api::limits::MAX_REQUEST_DURATION;
use bellwether_api::memory::{ArrivingBody, Budgets};
use bellwether_base::env::Workers;
use bellwether_node::Reservation;
use call::Failure;
#[cfg(test)]
pub(crate) use json::descriptors;
use json::{Converter, Method};

/// Bytes of JSON for each byte of a message. Base64 makes four bytes of three, and names and spaces need some
/// room. A message that is slightly too large still reaches the service, which then says how large it may be.
const JSON_PER_MESSAGE: usize = 2;

#[derive(Clone)]
struct Gateway {
    services: axum::Router,
    method: Arc<Method>,
    converter: Converter,
    budgets: Arc<Budgets>,
    max_body_bytes: usize,
}

/// One route for each path of the table, and an error in JSON for all other paths and methods.
pub(crate) fn router(
    services: axum::Router,
    workers: Workers,
    budgets: Arc<Budgets>,
    max_message_bytes: usize,
) -> axum::Router {
    let converter = Converter::new(workers);
    let max_body_bytes = max_message_bytes * JSON_PER_MESSAGE;
    let paths = CALLS.iter().flat_map(|call| call.json.iter().map(move |path| (path, call.name)));
    let router = paths.fold(axum::Router::new(), |router, (path, name)| {
        let gateway = Gateway {
            services: services.clone(),
            method: Arc::new(Method::named(name)),
            converter: converter.clone(),
            budgets: budgets.clone(),
            max_body_bytes,
        };
        let called = post(serve).options(preflight).fallback(wrong_method).with_state(gateway);
        router.route(path, called.clone()).route(&path.replacen(PREFIX, OLD_PREFIX, 1), called)
    });
    let unknown = any(not_found).options(preflight);
    router
        .route("/v3/{*rest}", unknown.clone())
        .route("/v3beta/{*rest}", unknown)
        .route("//v3/{*rest}", any(strip_extra_slash))
        .layer(axum::middleware::map_response(async |mut response: Response<Body>| {
            cors::allow(response.headers_mut());
            response
        }))
}

async fn serve(State(gateway): State<Gateway>, request: Request<Body>) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let answer = match requests(&gateway, &parts, body).await {
        Ok((requests, _held)) => call::call(gateway, &parts, requests).await,
        Err(failure) => Err(failure),
    };
    answer.unwrap_or_else(Failure::into_response)
}

/// The requests in the body, in gRPC frames. The reservation must be kept until they are answered.
async fn requests(
    gateway: &Gateway,
    parts: &Parts,
    body: Body,
) -> Result<(Body, Option<Reservation>), Failure> {
    if parts.extensions.get::<FromSocket>().is_some() {
        return Ok((call::requests_of_socket(gateway.method.clone(), body), None));
    }
    // The server sets no deadline for a call that may last, such as a watch.
    let read = tokio::time::timeout(MAX_REQUEST_DURATION, read(gateway, body)).await;
    let read = read.unwrap_or_else(|_| Err(Status::cancelled("the request body did not arrive in time")));
    let (body, held) = read.map_err(Failure::new)?.finish();
    Ok((call::requests_in(&gateway.method, &body)?, held))
}

async fn read(gateway: &Gateway, body: Body) -> Result<ArrivingBody, Status> {
    // A body that announces too many bytes is not read.
    if body.size_hint().lower() > gateway.max_body_bytes as u64 {
        return Err(Refused::RequestTooLarge.into());
    }
    let (mut parts, mut arrived) = (body.into_data_stream(), ArrivingBody::default());
    while let Some(data) = parts.next().await {
        let data = data.map_err(|_| Status::cancelled("the request body ended early"))?;
        if arrived.bytes() + data.len() > gateway.max_body_bytes {
            return Err(Refused::RequestTooLarge.into());
        }
        arrived.push(data, &gateway.budgets.bodies).map_err(Refused::from)?;
    }
    Ok(arrived)
}

/// The gateway's reply to a call that failed with this status.
pub fn refused(status: Status) -> Response<Body> {
    Failure::new(status).into_response()
}

async fn preflight() -> Response<Body> {
    cors::preflight()
}

async fn wrong_method() -> Response<Body> {
    refused(Status::unimplemented("Method Not Allowed"))
}

async fn not_found() -> Response<Body> {
    refused(Status::not_found("Not Found"))
}

/// Some clients put a slash of their own before etcd's paths.
async fn strip_extra_slash(uri: Uri) -> Redirect {
    Redirect::temporary(&uri.to_string().replacen("//", "/", 1))
}

/// A reply whose body is JSON, or lines of JSON.
fn reply(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let json = http::HeaderValue::from_static("application/json");
    response.headers_mut().insert(http::header::CONTENT_TYPE, json);
    response
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tower::ServiceExt;

    use super::*;

    #[test]
    fn every_path_calls_a_method_that_exists() {
        let known = descriptors();
        for call in CALLS.iter().filter(|call| !call.json.is_empty()) {
            assert!(known.iter().any(|(name, _)| name == call.name), "{:?} call {}", call.json, call.name);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_body_of_a_long_call_has_a_deadline() {
        let node = bellwether_node::testing::leading_node().await;
        let budgets = Arc::new(Budgets::of(&node.session(bellwether_node::Caller::Anybody)));
        for path in ["/v3/watch", "/v3/lease/keepalive"] {
            let silent = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
            let request = Request::post(path).body(silent).expect("a request");
            let answer =
                router(axum::Router::new(), Workers::Threads, budgets.clone(), 1000).oneshot(request);
            let answer =
                tokio::time::timeout(2 * MAX_REQUEST_DURATION, answer).await.expect("an answer in time");
            assert_eq!(answer.expect("infallible").status(), StatusCode::REQUEST_TIMEOUT, "{path}");
        }
    }
}
