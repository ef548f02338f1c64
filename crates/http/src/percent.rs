//! Percent-decoding, exactly once and strictly.
//!
//! Malformed text is refused, never guessed. If this node guessed that two spellings are the same key, other
//! programs would still treat them as two keys.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, percent_decode_str, percent_encode};

/// Percent-encodes the name of a lock or an election, for a URL in an error hint.
pub(crate) fn encode_path(name: &[u8]) -> PercentEncode<'_> {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');
    percent_encode(name, ENCODED)
}

/// Decodes `%XX`. With `plus_is_space`, also decodes `+`, which HTML forms write in queries.
pub(crate) fn decode(text: &str, plus_is_space: bool) -> Result<Cow<'_, str>, &'static str> {
    let special = |byte: &u8| *byte == b'%' || (plus_is_space && *byte == b'+');
    if !text.as_bytes().iter().any(special) {
        return Ok(Cow::Borrowed(text));
    }

    // The library would keep such a % as it is.
    let has_digits = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(has_digits) {
        return Err("a % must be followed by two hexadecimal digits (a literal % is %25)");
    }
    let spaced: Cow<'_, str> = if plus_is_space { text.replace('+', " ").into() } else { text.into() };
    let decoded =
        percent_decode_str(&spaced).decode_utf8().map_err(|_| "the decoded bytes are not valid UTF-8")?;
    Ok(decoded.into_owned().into())
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_survives_encoding(text in any::<String>()) {
            let encoded = utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string();
            prop_assert_eq!(decode(&encoded, false).expect("well-formed").into_owned(), text.clone());
            prop_assert_eq!(decode(&encoded, true).expect("well-formed").into_owned(), text.clone());
        }

        #[test]
        fn never_panics_and_changes_nothing_without_escapes(text in "[^%+]*") {
            prop_assert_eq!(decode(&text, true).expect("nothing to decode").into_owned(), text.clone());
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(text in "[%0-9a-gA-G+/.é]{0,40}") {
            let _ = decode(&text, true);
        }
    }

    #[test]
    fn decodes_once_and_strictly() {
        assert_eq!(decode("a%2Fb%2fc", false).expect("valid"), "a/b/c");
        assert_eq!(decode("%2541", false).expect("valid"), "%41");
        assert_eq!(decode("a+b", false).expect("valid"), "a+b");
        for bad in ["%", "%4", "%zz", "a%+1", "%ff", "%c3%28"] {
            assert!(decode(bad, false).is_err(), "{bad}");
        }
    }
}
