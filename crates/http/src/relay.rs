//! Requests for another member: those that name it in `X-Bellwether-Member`, and those that this node makes to
//! gather the facts and events of all members. `bellwether_node` carries them over the members' connections.

use axum::body::Body;
use bytes::Bytes;
use futures::TryStreamExt;
use http::{HeaderMap, HeaderName, Response, StatusCode};
use http_body_util::BodyExt;

use crate::reply::error::{ApiError, ApiResult};
use crate::request::{Shared, body};
use bellwether_api::RequestBody;
use bellwether_api::limits::MAX_RELEASE_BODY_BYTES;
use bellwether_node::{RelayError, RelayedBody, Session};

const MEMBER: HeaderName = HeaderName::from_static("x-bellwether-member");
/// Far more than the facts about seven members.
const MAX_GATHERED_BYTES: usize = 1024 * 1024;

/// The member that the request is addressed to, unless that is this node.
pub(crate) fn addressee(session: &Session, headers: &HeaderMap) -> Option<String> {
    let name = String::from_utf8_lossy(headers.get(MEMBER)?.as_bytes());
    (name != session.config().name.as_str()).then(|| name.into_owned())
}

/// Whether the request names a member. It must not be redirected: a client repeats its headers after a redirect, so
/// the leader would pass such a request back, forever.
pub(crate) fn names_member(headers: &HeaderMap) -> bool {
    headers.contains_key(MEMBER)
}

/// Passes on a client's request, and returns the member's response as it comes.
pub(crate) async fn forward<B: RequestBody>(
    session: &Session,
    shared: &Shared,
    name: &str,
    request: http::Request<B>,
) -> ApiResult {
    let permit = shared.long_calls.enter()?;
    let (head, sent) = request.into_parts();
    let (sent, _reservation) =
        body::read(&head.headers, sent, &shared.budgets.bodies, MAX_RELEASE_BODY_BYTES).await?;

    let response = session.relay(name, http::Request::from_parts(head, sent)).await;
    let response = response.map_err(|error| ApiError::not_relayed(name, error))?;
    Ok(response.map(|chunks| {
        // The permit lasts as long as the response, which may be a stream without end.
        Body::from_stream(chunks.inspect_ok(move |_| {
            let _ = &permit;
        }))
    }))
}

/// Begins a `GET` on another member, as the session's caller.
pub(crate) async fn begin(session: &Session, name: &str, target: &str) -> Result<RelayedBody, RelayError> {
    let request = http::Request::get(target).body(Bytes::new()).expect("this crate's own targets are valid");
    let response: Response<RelayedBody> = session.relay(name, request).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(RelayError::Broken(format!("it answered with status {status}"))),
    }
}

/// Like [`begin`], for a whole response.
pub(crate) async fn get(session: &Session, name: &str, target: &str) -> Result<Bytes, RelayError> {
    let body = Body::from_stream(begin(session, name, target).await?);
    let whole = http_body_util::Limited::new(body, MAX_GATHERED_BYTES).collect().await;
    whole.map(|whole| whole.to_bytes()).map_err(|error| RelayError::Broken(error.to_string()))
}
