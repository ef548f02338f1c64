//! `Idempotency-Key`: a client that got no response can retry its write with the same key. The write takes effect
//! once, and the retry gets the first response.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::Idempotency;
use crate::reply::error::ApiError;
use bellwether_node::session::IdempotencyKey;

const KEY: HeaderName = HeaderName::from_static("idempotency-key");
const REPLAY: HeaderName = HeaderName::from_static("idempotent-replay");

/// Refuses a key on a request that would ignore it, although its client relies on the key.
pub(crate) fn check(idempotency: Idempotency, headers: &HeaderMap) -> Result<(), ApiError> {
    if idempotency == Idempotency::Refused && headers.contains_key(KEY) {
        return Err(ApiError::invalid("this request cannot have an Idempotency-Key")
            .with_hint("only writes of keys, leases, locks and elections can"));
    }
    Ok(())
}

pub(crate) fn key(headers: &HeaderMap) -> Result<Option<IdempotencyKey>, ApiError> {
    let mut keys = headers.get_all(KEY).iter();
    let Some(key) = keys.next() else { return Ok(None) };
    if keys.next().is_some() {
        return Err(ApiError::invalid("a request can have only one Idempotency-Key"));
    }
    // Text that is not ASCII becomes the empty key, which is refused with the rule.
    Ok(Some(IdempotencyKey::new(&unquoted(key.to_str().unwrap_or_default()))?))
}

/// The IETF's draft writes the key as a string in quotes (RFC 9651, section 3.3.3), and most clients without them.
/// Both spellings are the same key.
fn unquoted(key: &str) -> Cow<'_, str> {
    // Such a string is also one of JSON.
    let string = key.starts_with('"').then(|| serde_json::from_str::<String>(key).ok()).flatten();
    string.map_or(Cow::Borrowed(key), Cow::Owned)
}

/// Marks a response as the replay of an earlier request with the same key.
pub(crate) fn set_replay_header(headers: &mut HeaderMap) {
    headers.insert(REPLAY, HeaderValue::from_static("true"));
}
