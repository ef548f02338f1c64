//! The syntax of JSON in every file that a command reads.

use serde_json::value::RawValue;

/// Checks that the text is one JSON value. An error has the line and the cause.
pub fn check(text: &str) -> Result<&RawValue, String> {
    serde_json::from_str(text).map_err(|error| format!("line {}: {}", error.line(), cause(text, &error)))
}

/// The parser's message with the column. It says only what it has expected, so this adds what it has found.
pub(crate) fn cause(text: &str, error: &serde_json::Error) -> String {
    // Only a parser that builds the value tells a trailing comma from a missing name.
    let fuller = serde_json::from_str::<serde_json::Value>(text)
        .err()
        .filter(|it| (it.line(), it.column()) == (error.line(), error.column()));
    let error = fuller.as_ref().unwrap_or(error);
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    let (before, rest) = line.split_at(line.floor_char_boundary(error.column().saturating_sub(1)));
    let column = before.chars().count() + 1;

    // Only one character, because the text may be a secret.
    match rest.chars().next().filter(|_| !error.is_eof()) {
        Some(found) => format!("{message}, found {found:?} in column {column}"),
        None => format!("{message} in column {column}"),
    }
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
    fn an_error_shows_what_was_found() {
        for (text, end) in [
            ("{\"é\": 1, // one\n}", r"line 1: key must be a string, found '/' in column 10"),
            ("{\"a\": 1,\r\n}", r"line 2: trailing comma, found '}' in column 1"),
            ("{\"a\":\u{a0}1}", r"line 1: expected value, found '\u{a0}' in column 6"),
            ("", "line 1: EOF while parsing a value in column 1"),
        ] {
            assert_eq!(check(text).expect_err(text), end);
        }
    }

    #[test]
    fn spelling_does_not_change_a_value() {
        assert!(is_same("[\"\\u00e9\",\n 1]", "[\"é\",1]"));
        assert!(!is_same("[\"a b\"]", "[\"ab\"]") && !is_same("1.0", "1.00") && !is_same("\"1\"", "1"));
    }
}
