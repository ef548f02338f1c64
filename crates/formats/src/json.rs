//! The syntax of JSON in every file that a command reads.

use serde_json::value::RawValue;

/// Checks that the text is one JSON value. An error has the parser's message, with the line and the column.
pub fn check(text: &str) -> Result<&RawValue, String> {
    serde_json::from_str(text).map_err(|error| {
        // Only a parser that builds the value tells a trailing comma from a missing name.
        let fuller = serde_json::from_str::<serde_json::Value>(text).err();
        fuller.filter(|fuller| fuller.line() == error.line()).unwrap_or(error).to_string()
    })
}

/// A part of valid JSON.
pub enum Part<'a> {
    /// The text of a string.
    String(String),
    /// Everything between two strings.
    Other(&'a str),
}

/// Splits JSON at its strings. An error means that a string has an unpaired surrogate, such as `"\ud800"`.
pub fn parts(json: &str) -> Result<Vec<Part<'_>>, serde_json::Error> {
    let (mut parts, mut rest) = (Vec::new(), json);
    while let Some(start) = rest.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&rest[start..]).into_iter::<String>();
        let string = strings.next().transpose()?.unwrap_or_default();
        parts.extend([Part::Other(&rest[..start]), Part::String(string)]);
        rest = &rest[start + strings.byte_offset()..];
    }
    parts.push(Part::Other(rest));
    Ok(parts)
}

/// Whether two JSON documents differ at most in white space and escapes. Numbers must have the same digits.
pub fn is_same(one: &str, other: &str) -> bool {
    let plain = |json| {
        let plain = |part| match part {
            Part::String(text) => text,
            Part::Other(text) => text.split_whitespace().collect(),
        };
        parts(json).ok().map(|parts| parts.into_iter().map(plain).collect::<Vec<String>>())
    };
    one == other || plain(one).is_some_and(|one| Some(one) == plain(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spelling_does_not_change_a_value() {
        assert!(is_same("[\"\\u00e9\",\n 1]", "[\"é\",1]"));
        assert!(!is_same("[\"a b\"]", "[\"ab\"]") && !is_same("1.0", "1.00") && !is_same("\"1\"", "1"));
    }
}
