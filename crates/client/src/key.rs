//! Keys, ranges of keys, and their form in a path.

use std::fmt::{self, Debug, Display, Formatter};

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Encodes everything except the unreserved characters of RFC 3986 and `/`. `/` stays, because people read
/// keys in URLs, and the server takes the whole rest of the path as the key.
const KEY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// The error for a key that no URL can contain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key must not be empty")]
pub struct InvalidKey;

/// A key in a reply. Almost all keys are text, but clients of etcd can also write other bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// The key as the functions of this crate take it. `None` if it is not text: only etcd's API can read and
    /// write such a key.
    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl From<Bytes> for Key {
    fn from(key: Bytes) -> Self {
        Self(key)
    }
}

impl From<&str> for Key {
    fn from(key: &str) -> Self {
        Self(Bytes::copy_from_slice(key.as_bytes()))
    }
}

impl From<String> for Key {
    fn from(key: String) -> Self {
        Self(key.into())
    }
}

/// Bytes that are not text are shown as `�`.
impl Display for Key {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(&String::from_utf8_lossy(&self.0))
    }
}

impl Debug for Key {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        Debug::fmt(&self.0, f)
    }
}

impl PartialEq<str> for Key {
    fn eq(&self, other: &str) -> bool {
        self.0 == other.as_bytes()
    }
}

impl PartialEq<&str> for Key {
    fn eq(&self, other: &&str) -> bool {
        self == *other
    }
}

/// Some keys: for lists, watches and deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    All,
    Key(String),
    Prefix(String),
    /// All keys from this one on.
    From(String),
    /// From the first key on, up to the second one, which is not part of the range.
    Between(String, String),
}

impl KeyRange {
    pub fn key(key: impl Into<String>) -> Self {
        Self::Key(key.into())
    }

    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self::Prefix(prefix.into())
    }

    pub fn from(start: impl Into<String>) -> Self {
        Self::From(start.into())
    }

    pub fn between(start: impl Into<String>, end: impl Into<String>) -> Self {
        Self::Between(start.into(), end.into())
    }
}

/// Encodes the key as it follows `/key/`.
///
/// In a segment that is `.` or `..`, the dots are encoded. URL parsers and proxies would otherwise resolve
/// the segment, and the request would be about another key.
pub fn encode_key(key: &str) -> Result<String, InvalidKey> {
    if key.is_empty() {
        return Err(InvalidKey);
    }
    let segments = key.split('/').map(|segment| match segment {
        "." => "%2E".to_owned(),
        ".." => "%2E%2E".to_owned(),
        other => encode(other),
    });
    Ok(segments.collect::<Vec<_>>().join("/"))
}

/// Percent-encodes a string for a query.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, KEY).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_encoded_but_for_unreserved_characters_and_slashes() {
        for (key, path) in [
            ("name", "name"),
            ("users/7/name", "users/7/name"),
            ("a b", "a%20b"),
            ("q?x=1&y#z", "q%3Fx%3D1%26y%23z"),
            ("100%", "100%25"),
            ("a+b", "a%2Bb"),
            ("-._~", "-._~"),
            ("größe", "gr%C3%B6%C3%9Fe"),
            ("a//b", "a//b"),
            ("a/../b/.", "a/%2E%2E/b/%2E"),
            ("line\nbreak", "line%0Abreak"),
        ] {
            assert_eq!(encode_key(key).expect(key), path);
        }
        assert_eq!(encode_key(""), Err(InvalidKey));
    }

    #[test]
    fn decoding_gives_the_key_back() {
        for key in ["a/../b", "%41", "\u{0}\u{7f}é€😀", "..", "/", " "] {
            let path = encode_key(key).expect("not empty");
            assert!(path.is_ascii());
            assert_eq!(percent_encoding::percent_decode_str(&path).decode_utf8_lossy(), key);
        }
    }

    #[test]
    fn a_key_may_be_other_than_text() {
        let key = Key::from("a/b");
        assert_eq!((key.as_str(), key.to_string()), (Some("a/b"), "a/b".to_owned()));
        let key = Key::from(Bytes::from_static(b"a\xff"));
        assert_eq!((key.as_str(), key.to_string()), (None, "a\u{fffd}".to_owned()));
        assert!(key != "a");
    }
}
