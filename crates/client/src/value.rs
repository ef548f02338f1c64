//! The values of keys: JSON text as it was sent, or raw bytes.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A value in a request or a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// JSON text, byte for byte as given.
    Json(String),
    /// Bytes that the store does not interpret.
    Bytes(Bytes),
}

/// The error for a string that is not valid JSON.
#[derive(Debug, thiserror::Error)]
#[error("not valid JSON: {0}")]
pub struct InvalidJson(#[from] serde_json::Error);

impl Value {
    /// Checks that `text` is one JSON value, and keeps the text unchanged.
    pub fn json(text: &str) -> Result<Self, InvalidJson> {
        // Borrows the raw text. The check builds no tree, so numbers keep their digits.
        let raw: &RawValue = serde_json::from_str(text)?;
        Ok(Self::Json(raw.get().to_owned()))
    }

    /// Stores `text` as a JSON string.
    pub fn string(text: &str) -> Self {
        Self::Json(serde_json::Value::from(text).to_string())
    }

    pub fn bytes(bytes: impl Into<Bytes>) -> Self {
        Self::Bytes(bytes.into())
    }

    /// Serializes any value as JSON.
    pub fn of(value: &impl Serialize) -> Result<Self, InvalidJson> {
        Ok(Self::Json(serde_json::to_string(value)?))
    }

    /// Deserializes the value from JSON.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, InvalidJson> {
        Ok(serde_json::from_slice(self.as_bytes())?)
    }

    /// The bytes as the store has them.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Json(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }

    /// The text of a JSON string, without its quotes. The bytes of any other value.
    pub fn plain(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Json(text) if text.starts_with('"') => match serde_json::from_str::<String>(text) {
                Ok(text) => Cow::Owned(text.into_bytes()),
                Err(_) => Cow::Borrowed(text.as_bytes()),
            },
            _ => Cow::Borrowed(self.as_bytes()),
        }
    }

    pub(crate) fn content_type(&self) -> &'static str {
        match self {
            Self::Json(_) => "application/json",
            Self::Bytes(_) => OCTETS,
        }
    }

    pub(crate) fn into_body(self) -> Bytes {
        match self {
            Self::Json(text) => text.into(),
            Self::Bytes(bytes) => bytes,
        }
    }

    /// The value in JSON, and its encoding if it is not JSON itself: `text`, or `base64`.
    pub fn to_json(&self) -> (Cow<'_, str>, Option<&'static str>) {
        match self {
            Self::Json(text) => (text.into(), None),
            Self::Bytes(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => (serde_json::Value::from(text).to_string().into(), Some("text")),
                Err(_) => (format!("\"{}\"", BASE64_STANDARD.encode(bytes)).into(), Some("base64")),
            },
        }
    }

    /// Reads the fields `value` and `encoding` of a JSON object.
    pub(crate) fn from_fields(value: &RawValue, encoding: Option<Encoding>) -> Result<Self, String> {
        let Some(encoding) = encoding else { return Ok(Self::Json(value.get().to_owned())) };
        let text: String = serde_json::from_str(value.get()).map_err(|error| error.to_string())?;
        match encoding {
            Encoding::Text => Ok(Self::Bytes(text.into())),
            Encoding::Base64 => decode(&text).map(Self::Bytes),
        }
    }
}

/// The form of a value that is not JSON.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    Text,
    Base64,
}

/// One side of a change, in the reply to a release or a revert.
#[derive(Deserialize)]
pub(crate) struct WholeValue {
    value: Box<RawValue>,
    encoding: Option<Encoding>,
}

impl WholeValue {
    pub(crate) fn read(self) -> Result<Value, String> {
        Value::from_fields(&self.value, self.encoding)
    }
}

pub(crate) fn decode(text: &str) -> Result<Bytes, String> {
    BASE64_STANDARD.decode(text).map(Bytes::from).map_err(|error| error.to_string())
}

/// The media type of raw bytes, in requests and replies.
pub(crate) const OCTETS: &str = "application/octet-stream";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_kept_as_it_stands() {
        for text in ["1.00", "123456789012345678901234567890", r#"{"b":1, "a":2}"#, r#""\u0041""#] {
            assert_eq!(Value::json(text).expect(text), Value::Json(text.to_owned()));
        }
        assert!(Value::json("Alice").is_err());
        assert!(Value::json("1 2").is_err());
        assert_eq!(Value::string("a\"b"), Value::Json(r#""a\"b""#.to_owned()));
    }

    #[test]
    fn plain_text_has_no_quotes() {
        for (json, plain) in [(r#""a\n\"b\"""#, "a\n\"b\""), ("1.00", "1.00"), ("{\"a\":1}", "{\"a\":1}")] {
            assert_eq!(Value::json(json).expect("JSON").plain(), plain.as_bytes());
        }
        assert_eq!(*Value::bytes("\"a\"").plain(), *b"\"a\"", "bytes are no JSON");
        assert_eq!(Value::of(&[1, 2]).expect("JSON").parse::<Vec<u8>>().expect("numbers"), [1, 2]);
    }

    #[test]
    fn fields_give_the_value_back() {
        #[derive(Deserialize)]
        struct Fields<'a> {
            #[serde(borrow)]
            value: &'a RawValue,
            encoding: Option<Encoding>,
        }
        for value in [Value::Json("null".into()), Value::bytes("a\"b"), Value::bytes(&b"\xff\0"[..])] {
            let json = crate::json::json_line(&crate::json::Fields(&value));
            let fields: Fields = serde_json::from_str(&json).expect(&json);
            assert_eq!(Value::from_fields(fields.value, fields.encoding), Ok(value));
        }
    }
}
