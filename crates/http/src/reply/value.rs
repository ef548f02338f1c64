//! Values: the store holds bytes, and clients that ask for JSON get JSON.
//!
//! JSON is stored as the text that the client sent, so numbers keep their digits and objects keep their
//! order. Values from other protocols may not be JSON. A reply shows such a value as a string and names its
//! encoding.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::error::ApiError;
use bellwether_api::limits::MAX_VALUE_BYTES;
use bellwether_base::env::panics;
pub(crate) use bellwether_base::json::MAX_DEPTH as MAX_JSON_DEPTH;
use bellwether_base::json::depth;
use bellwether_base::text::{decode, is_utf16};
pub use bellwether_base::text::{excerpt, excerpts};

const INCOMPLETE_UTF16: &str =
    "the body is UTF-16 with missing bytes: `curl -d @file` leaves some out, so use --data-binary @file";

/// A body that should be JSON, as UTF-8 without a byte-order mark. A damaged one stays as it is, so that
/// [`parse_json`] can name the cause.
pub(crate) fn strip_bom(body: Bytes) -> Bytes {
    // JSON begins with an ASCII character, and no byte-order mark does.
    let begins_like_json = |bytes: &[u8]| bytes.first().is_none_or(u8::is_ascii);
    if begins_like_json(&body) {
        return body;
    }
    match decode(&body) {
        Ok(text) if begins_like_json(text.as_bytes()) => text.into_owned().into(),
        _ => body,
    }
}

/// Returns the one JSON value in `body`, without the white space around it. The value shares the body's
/// memory.
pub fn parse_json(body: &Bytes) -> Result<&RawValue, ApiError> {
    let raw: &RawValue = panics::catch_in_parser(|| serde_json::from_slice(body))?.map_err(|error| {
        let invalid = ApiError::invalid_json(&error, body.is_empty());
        if is_utf16(body) { invalid.with_hint(INCOMPLETE_UTF16) } else { invalid }
    })?;
    // serde_json skips over a raw value without recursion, and therefore without a limit of its own.
    if depth(raw) > MAX_JSON_DEPTH {
        return Err(ApiError::too_deep(MAX_JSON_DEPTH));
    }
    Ok(raw)
}

/// The form in which a JSON request or reply has a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Encoding {
    /// The value is this JSON.
    #[default]
    Json,
    /// The value is the text of this string.
    Text,
    Base64,
}

/// The bytes to store for a value in a JSON request.
pub(crate) fn stored(value: &RawValue, encoding: Encoding) -> Result<Bytes, ApiError> {
    let string = || serde_json::from_str::<String>(value.get());
    let bytes = match encoding {
        Encoding::Json => Ok(Bytes::copy_from_slice(value.get().as_bytes())),
        Encoding::Text => string().map(Bytes::from).map_err(|_| "a value with encoding text is a string"),
        Encoding::Base64 => {
            let decoded = string().ok().and_then(|text| STANDARD.decode(text).ok()).map(Bytes::from);
            decoded.ok_or("a value with encoding base64 is a string in base64")
        }
    };
    match bytes {
        Ok(bytes) if bytes.len() > MAX_VALUE_BYTES => Err(ApiError::too_large()),
        bytes => bytes.map_err(ApiError::invalid),
    }
}

/// A value as a JSON reply shows it.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub enum ShownValue<'a> {
    Json(&'a RawValue),
    Text(&'a str),
    Base64(String),
}

impl JsonSchema for ShownValue<'_> {
    fn schema_name() -> Cow<'static, str> {
        "Value".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // Any JSON. `true` means the same, but generators of clients do not read it.
        Schema::default()
    }
}

/// Returns the form in which a reply shows the bytes, and their encoding if they are not JSON.
pub fn show(bytes: &[u8]) -> (ShownValue<'_>, Option<&'static str>) {
    if let Ok(value) = serde_json::from_slice(bytes) {
        return (ShownValue::Json(value), None);
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => (ShownValue::Text(text), Some("text")),
        Err(_) => (ShownValue::Base64(STANDARD.encode(bytes)), Some("base64")),
    }
}

/// Returns the key as a string, and its encoding if the key is not text. Only other protocols can write keys
/// that are not UTF-8.
pub(crate) fn show_key(bytes: &[u8]) -> (Cow<'_, str>, Option<&'static str>) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Cow::Borrowed(text), None),
        Err(_) => (Cow::Owned(STANDARD.encode(bytes)), Some("base64")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn text(body: &str) -> Result<String, ApiError> {
        let body = Bytes::copy_from_slice(body.as_bytes());
        parse_json(&body).map(|raw| raw.get().to_owned())
    }

    proptest! {
        #[test]
        fn the_excerpts_of_a_change_differ(
            same in "[a\\n\\x1bé\\\\]{0,200}",
            ends in proptest::array::uniform2(proptest::collection::vec(prop_oneof![9..14_u8, 32..34_u8, 254..=255_u8], 0..3)),
        ) {
            let [one, other] = ends.map(|end| [same.as_bytes(), &end].concat());
            let [from, to] = excerpts(&one, &other);
            prop_assert_eq!(from == to, one == other);
        }
    }

    #[test]
    fn text_is_kept_as_sent() {
        for (sent, stored) in [
            (" \r\n\t\"Alice\" \n", "\"Alice\""),
            ("1.10e+400", "1.10e+400"),
            ("123456789012345678901234567890", "123456789012345678901234567890"),
            ("{ \"b\" : 1, \"a\":[ ] }", "{ \"b\" : 1, \"a\":[ ] }"),
            ("null", "null"),
            ("false", "false"),
        ] {
            assert_eq!(text(sent).expect(sent), stored);
        }
    }

    #[test]
    fn what_is_not_one_json_value_is_refused() {
        for bad in ["", " ", "Alice", "{", "1 2", "01", "{'a':1}", "[1,]", "\u{feff}1", "NaN", "\"a\nb\""] {
            assert!(text(bad).is_err(), "{bad:?}");
        }
        assert!(parse_json(&Bytes::from_static(b"\"\xff\"")).is_err());
    }

    #[test]
    fn a_byte_order_mark_does_not_belong_to_the_value() {
        let plain = "{\"a\": \"é😀\"}";
        let units = || plain.encode_utf16();
        let little: Vec<u8> = [0xfeff].into_iter().chain(units()).flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = [0xfeff].into_iter().chain(units()).flat_map(u16::to_be_bytes).collect();
        for sent in [plain.into(), format!("\u{feff}{plain}").into_bytes(), little.clone(), big] {
            assert_eq!(strip_bom(sent.into()), plain);
        }
        // `curl -d @file` leaves out zero bytes, and then every second byte is missing.
        for incomplete in [&b"\xff\xfe\"Alice\""[..], b"\xff\xfe30", &little[..little.len() - 1]] {
            let same = strip_bom(incomplete.to_vec().into());
            assert_eq!(same, incomplete);
            let refused = parse_json(&same).expect_err("damaged");
            assert!(refused.hint().is_some_and(|hint| hint.contains("--data-binary")));
        }
    }

    #[test]
    fn depth_is_bounded() {
        let nested = |n: usize| format!("{}{}", "[".repeat(n), "]".repeat(n));
        assert!(text(&nested(MAX_JSON_DEPTH)).is_ok());
        assert!(text(&nested(MAX_JSON_DEPTH + 1)).is_err());
        assert!(text(&nested(200_000)).is_err());
        assert!(text(&format!("\"{}\\\"[\"", "[".repeat(1000))).is_ok());
    }

    #[test]
    fn bytes_that_are_not_json_say_their_encoding() {
        let shown = |bytes| serde_json::to_string(&show(bytes)).expect("serialisable");
        assert_eq!(shown(b"{\"a\": 1.0}"), r#"[{"a": 1.0},null]"#);
        assert_eq!(shown(b"plain"), r#"["plain","text"]"#);
        assert_eq!(shown(b"\xff\x00"), r#"["/wA=","base64"]"#);
        assert_eq!(shown(b""), r#"["","text"]"#);
    }

    fn json() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i64>().prop_map(Into::into),
            ".*".prop_map(Into::into),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Into::into),
                proptest::collection::btree_map(".*", inner, 0..4)
                    .prop_map(|map| serde_json::Value::Object(map.into_iter().collect())),
            ]
        })
    }

    fn true_depth(value: &serde_json::Value) -> usize {
        match value {
            serde_json::Value::Array(items) => 1 + items.iter().map(true_depth).max().unwrap_or(0),
            serde_json::Value::Object(items) => 1 + items.values().map(true_depth).max().unwrap_or(0),
            _ => 0,
        }
    }

    proptest! {
        #[test]
        fn any_json_survives(value in json()) {
            let sent = serde_json::to_string_pretty(&value).expect("serialisable");
            prop_assert_eq!(&text(&sent).expect("valid"), &sent);
            prop_assert_eq!(depth(serde_json::from_str(&sent).expect("JSON")), true_depth(&value));
        }

        #[test]
        fn any_bytes_can_be_shown(bytes in proptest::collection::vec(any::<u8>(), 0..50)) {
            let shown = serde_json::to_vec(&show(&bytes)).expect("serialisable");
            prop_assert!(serde_json::from_slice::<&RawValue>(&shown).is_ok());
        }
    }
}
