//! `Idempotency-Key`: a client that got no answer can repeat its write with the same key. The write takes effect
//! once, and the repetition gets the first answer.
//!
//! Requests that change no data have no key. Renewals and reverts ignore it: to repeat them is harmless.

use std::borrow::Cow;

use axum::body::Body;
use http::{HeaderMap, HeaderName, HeaderValue, Response};

use super::error::ApiError;
use crate::routes::HttpSurface;
use bellwether_api::terms::Right;
use bellwether_node::session::{IdempotencyKey, Session};

pub const KEY: HeaderName = HeaderName::from_static("idempotency-key");
const REPLAY: HeaderName = HeaderName::from_static("idempotent-replay");

/// Refuses a key on a request that would ignore it, although its client relies on the key.
pub fn check(surface: &HttpSurface, headers: &HeaderMap) -> Result<(), ApiError> {
    let ignores_key = !surface.method.is_safe() && surface.terms.right != Right::Write;
    if ignores_key && headers.contains_key(KEY) {
        return Err(ApiError::invalid("this request cannot have an Idempotency-Key")
            .with_hint("only writes of keys, leases, locks and elections can"));
    }
    Ok(())
}

/// Returns the session that makes the write of this request, with its key if there is one.
pub fn writer<'a>(session: &'a Session, headers: &HeaderMap) -> Result<Cow<'a, Session>, ApiError> {
    Ok(keyed(session, headers)?.map_or(Cow::Borrowed(session), Cow::Owned))
}

/// Returns a session only if the request has a key.
pub fn keyed(session: &Session, headers: &HeaderMap) -> Result<Option<Session>, ApiError> {
    let mut keys = headers.get_all(KEY).iter();
    let Some(key) = keys.next() else { return Ok(None) };
    if keys.next().is_some() {
        return Err(ApiError::invalid("a request can have only one Idempotency-Key"));
    }
    // Text that is not ASCII becomes the empty key, which is refused with the rule.
    let key = IdempotencyKey::new(&unquoted(key.to_str().unwrap_or_default()))?;
    Ok(Some(session.idempotent(key)))
}

/// The IETF's draft writes the key as a string in quotes (RFC 9651, section 3.3.3), and most clients without them.
/// Both spellings are the same key.
fn unquoted(key: &str) -> Cow<'_, str> {
    // Such a string is also one of JSON.
    let string = key.starts_with('"').then(|| serde_json::from_str::<String>(key).ok()).flatten();
    string.map_or(Cow::Borrowed(key), Cow::Owned)
}

/// Marks the answer to an earlier request with the same key.
pub fn mark(response: &mut Response<Body>, is_replay: bool) {
    if is_replay {
        response.headers_mut().insert(REPLAY, HeaderValue::from_static("true"));
    }
}
