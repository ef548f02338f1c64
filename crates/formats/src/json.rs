//! The syntax of JSON in every file that a command reads. A parser only says what it has expected, so this module
//! names what people have written instead.

use serde_json::value::RawValue;

pub const NO_BREAK_SPACE: &str = "there is a no-break space; replace it with a space";
pub const FENCE: &str = "``` belongs to Markdown; remove this line";

/// Checks that the text is one JSON value. An error has the line and the cause.
pub fn check(text: &str) -> Result<&RawValue, String> {
    serde_json::from_str(text).map_err(|error| format!("line {}: {}", error.line(), cause(text, &error)))
}

/// The cause of a syntax error, with its column.
pub fn cause(text: &str, error: &serde_json::Error) -> String {
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    let line: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let at = text.floor_char_boundary(line + error.column().saturating_sub(1));
    let (before, rest) = (text[..at].trim_end(), &text[at..]);
    let begins = |starts: &[&str]| starts.iter().any(|start| rest.starts_with(start));

    let cause = match () {
        () if text.trim().is_empty() => return "there is no JSON value, only white space".to_owned(),
        () if error.is_eof() => {
            return "the text ends too early; a closing quote or bracket is missing".to_owned();
        }
        () if message.contains("escape") => "a backslash in a string must be written as \\\\",
        () if message.contains("control character") => {
            "a string cannot contain a line end or a tab; write \\n or \\t"
        }
        () if begins(&["//", "/*", "#"]) => "JSON has no comments; remove this one",
        () if begins(&["}", "]"]) && before.ends_with(',') => "JSON allows no comma before a closing bracket",
        () if begins(&["'", "“", "”", "„", "‘", "’"]) => "a string needs straight double quotes",
        () if begins(&["<<<<<<<", "=======", ">>>>>>>"]) => "a merge has left a conflict marker",
        () if begins(&["NaN", "Infinity"]) => "JSON has no NaN and no Infinity",
        () if begins(&["True", "False", "None"]) => "write true, false and null",
        () if begins(&["\u{a0}"]) => NO_BREAK_SPACE,
        () if begins(&["```"]) => FENCE,
        () if message == "key must be a string" => "a name needs double quotes",
        () if message == "trailing characters" && begins(&["{"]) => "a second value begins, as in JSON Lines",
        () => message,
    };
    let column = text[line.min(at)..at].chars().count() + 1;
    format!("{cause} (column {column})")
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
    fn an_error_names_the_line_and_the_cause() {
        for (text, line, cause) in [
            ("// settings\n{}", 1, "no comments"),
            ("{\"é\": 1, /* one */\n}", 1, "no comments; remove this one (column 10)"),
            ("{\r\n\"a\": 1 # one\r\n}", 2, "no comments"),
            ("{}\n// end", 2, "no comments"),
            ("{\"a\": [1,\n]}", 2, "no comma"),
            ("{\"a\": 1,\n}", 2, "no comma"),
            ("{'a': 1}", 1, "double quotes"),
            ("{\"a\": “b”}", 1, "double quotes"),
            ("{a: 1}", 1, "a name needs"),
            ("{\n<<<<<<< HEAD\n}", 2, "conflict marker"),
            ("{\"a\": NaN}", 1, "NaN"),
            ("{\"a\": True}", 1, "write true"),
            ("{\"a\": \"C:\\Users\"}", 1, "backslash"),
            ("{\"a\": \"b\tc\"}", 1, "a tab"),
            ("{}\n{}", 2, "JSON Lines"),
            ("{\"a\": 1", 1, "ends too early"),
            ("", 1, "no JSON value"),
        ] {
            let why = check(text).expect_err(text);
            assert!(why.starts_with(&format!("line {line}: ")) && why.contains(cause), "{text:?}: {why}");
        }
    }

    #[test]
    fn spelling_does_not_change_a_value() {
        assert!(is_same("[\"\\u00e9\",\n 1]", "[\"é\",1]"));
        assert!(!is_same("[\"a b\"]", "[\"ab\"]") && !is_same("1.0", "1.00") && !is_same("\"1\"", "1"));
    }
}
