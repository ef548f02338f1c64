//! `ETag`, `If-Match` and `If-None-Match`. An entity tag is the key's modification
//! revision in quotes.
//!
//! A revision means something only within one cluster. A request can name that cluster in [`CLUSTER`], and a cache
//! reveals another one by the date that it sends with its tag (docs/adr/0057).

use std::time::UNIX_EPOCH;

use http::{HeaderMap, HeaderName, HeaderValue, header};

use super::query::digits;
use crate::reply::error::ApiError;
use bellwether_base::env::panics;
use bellwether_base::error::Error;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::Condition;

/// In a reply, the id of the cluster. In a request, the cluster that the client expects.
pub(crate) const CLUSTER: HeaderName = HeaderName::from_static("x-bellwether-cluster");

/// Refuses a condition that a write would ignore, although its client relies on the condition.
pub(crate) fn check(is_supported: bool, headers: &HeaderMap) -> Result<(), ApiError> {
    // Beside `If-Match`, a date is to be ignored (RFC 9110, section 13.1.4).
    if headers.contains_key(header::IF_UNMODIFIED_SINCE) && !headers.contains_key(header::IF_MATCH) {
        return Err(ApiError::invalid("a write cannot have If-Unmodified-Since")
            .with_hint("times are not exact; use If-Match with the key's ETag"));
    }
    if !is_supported
        && (headers.contains_key(header::IF_MATCH) || headers.contains_key(header::IF_NONE_MATCH))
    {
        return Err(ApiError::invalid("this request cannot have If-Match or If-None-Match")
            .with_hint("only writes of one key can; POST /v1/txn has conditions for several"));
    }
    Ok(())
}

/// Refuses a request that is meant for another cluster than `own`, which is `None` before the node has one.
pub(crate) fn check_cluster(headers: &HeaderMap, own: Option<&HeaderValue>) -> Result<(), ApiError> {
    for expected in headers.get_all(CLUSTER) {
        let no_cluster = || Error::NotReady { why: "this node has not found its cluster yet".to_owned() };
        let own = own.ok_or_else(no_cluster)?;
        if expected.len() != own.len() || !expected.as_bytes().iter().all(u8::is_ascii_hexdigit) {
            return Err(ApiError::invalid(
                "X-Bellwether-Cluster must be 16 hexadecimal digits, as in a reply",
            ));
        }
        if !expected.as_bytes().eq_ignore_ascii_case(own.as_bytes()) {
            return Err(ApiError::other_cluster());
        }
    }
    Ok(())
}

/// The condition that a write has for the key, if any.
pub(crate) fn precondition(headers: &HeaderMap) -> Result<Option<Condition>, ApiError> {
    let if_match = single(headers, header::IF_MATCH)?;
    let if_none_match = single(headers, header::IF_NONE_MATCH)?;
    let condition = match (if_match, if_none_match) {
        (None, None) => return Ok(None),
        (Some("*"), None) => Condition::Exists(true),
        (Some(tag), None) => Condition::ModRevision(parse(tag).ok_or_else(malformed)?),
        (None, Some("*")) => Condition::Exists(false),
        (None, Some(_)) => {
            return Err(ApiError::invalid(
                "a write accepts only If-None-Match: *, which creates the key and never replaces it",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid("If-Match and If-None-Match cannot be used together"));
        }
    };
    Ok(Some(condition))
}

/// Whether a read may be answered with 304, because one of the client's tags is the current one. Weak tags
/// compare like strong tags here (RFC 9110, section 13.1.2). A tag of another server never matches.
pub(crate) fn is_unmodified(
    headers: &HeaderMap,
    current: Revision,
    written_ms: Option<u64>,
) -> Result<bool, ApiError> {
    let mut unmodified = false;
    for tag in tags(headers, &header::IF_NONE_MATCH)? {
        if tag != "*" && !tag.contains('"') {
            return Err(malformed());
        }
        unmodified |= tag == "*" || (revision_in(tag) == Some(current) && !is_older(headers, written_ms)?);
    }
    Ok(unmodified)
}

/// Whether the client's copy may be from before the key was written. Then its tag is from another cluster.
fn is_older(headers: &HeaderMap, written_ms: Option<u64>) -> Result<bool, ApiError> {
    let Some(date) = headers.get(header::IF_MODIFIED_SINCE) else { return Ok(false) };
    let date = panics::catch_in_parser(|| httpdate::parse_http_date(date.to_str().ok()?).ok())?;
    // A date that is not valid is to be ignored (RFC 9110, section 13.1.3).
    let Some(known) = date.and_then(|date| date.duration_since(UNIX_EPOCH).ok()) else { return Ok(false) };
    Ok(written_ms.is_none_or(|written_ms| known.as_secs() < written_ms / 1000))
}

/// The revision in a tag. A proxy that compresses replies adds its name for that: `"7-gzip"`.
fn revision_in(tag: &str) -> Option<Revision> {
    let opaque = tag.strip_prefix("W/").unwrap_or(tag).strip_prefix('"')?.strip_suffix('"')?;
    digits(opaque.split('-').next()?)
}

/// The tags in a header. Several lines mean the same as one line with commas (RFC 9110, section 5.3).
fn tags<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Result<Vec<&'a str>, ApiError> {
    let mut tags = Vec::new();
    for line in headers.get_all(name) {
        let mut is_quoted = false;
        let is_separator = |c: char| {
            is_quoted ^= c == '"';
            c == ',' && !is_quoted
        };
        let list = line.to_str().map_err(|_| malformed())?.split(is_separator);
        tags.extend(list.map(str::trim).filter(|tag| !tag.is_empty()));
    }
    // An empty header may come from a variable that a script has not set.
    if tags.is_empty() && headers.contains_key(name) { Err(malformed()) } else { Ok(tags) }
}

/// The one tag of a write's header, which may be repeated.
fn single(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, ApiError> {
    let tags = tags(headers, &name)?;
    if tags.iter().any(|tag| *tag != tags[0]) {
        return Err(ApiError::invalid(format!("a write can have only one entity tag in {name}")));
    }
    Ok(tags.first().copied())
}

fn parse(tag: &str) -> Option<Revision> {
    digits(tag.strip_prefix('"')?.strip_suffix('"')?)
}

fn malformed() -> ApiError {
    ApiError::invalid(
        "an entity tag must be a revision in double quotes, such as \"7\"; the ETag header of a GET has it",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn writes() {
        let demands = |name, value| precondition(&headers(name, value));
        assert_eq!(demands(header::IF_MATCH, "\"12\"").expect("valid"), Some(Condition::ModRevision(12)));
        assert_eq!(demands(header::IF_MATCH, "*").expect("valid"), Some(Condition::Exists(true)));
        assert_eq!(demands(header::IF_NONE_MATCH, "*").expect("valid"), Some(Condition::Exists(false)));
        assert_eq!(precondition(&HeaderMap::new()).expect("valid"), None);
        for bad in ["12", "\"x\"", "\"\"x", "\"", "W/\"12\"", "\"1\", \"2\"", "\"-1\"", ""] {
            assert!(demands(header::IF_MATCH, bad).is_err(), "{bad}");
        }
        assert!(demands(header::IF_NONE_MATCH, "\"12\"").is_err());
    }

    #[test]
    fn reads() {
        let unmodified = |value| is_unmodified(&headers(header::IF_NONE_MATCH, value), 7, None);
        assert!(unmodified("\"7\"").expect("valid"));
        assert!(unmodified("W/\"7\"").expect("valid"));
        assert!(unmodified("\"3\", \"7\"").expect("valid"));
        assert!(unmodified("*").expect("valid"));
        assert!(unmodified("\"7-gzip\"").expect("valid"));
        for other in ["\"8\"", "\"8-gzip\"", "\"gzip-7\"", "\"-7\"", "\"a,7\"", "\"a,b,c\"", "\"\""] {
            assert!(!unmodified(other).expect("valid"), "{other}");
        }
        assert!(unmodified("7").is_err());
        assert!(!is_unmodified(&HeaderMap::new(), 7, None).expect("valid"));
    }
}
