//! YAML. Its values are written as JSON, which is YAML, too. `yaml_documents` reads a file, with the scalars and tags
//! of this module.

use bellwether_client::Value;
use saphyr_parser::{ScalarStyle, Tag};

use super::json::{self, Part};
use super::{is_inexact, unquoted};
use bellwether_base::text;

/// Words that some programs do not read as text.
const WORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

/// The name of a field, with quotes if it needs them.
pub(crate) fn name(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
        && !WORDS.contains(&name.to_ascii_lowercase().as_str());
    if is_plain { name.to_owned() } else { string(name) }
}

/// Whether a name needs a `?` before it. Without one, a parser looks only 1024 characters ahead for the colon.
pub(crate) fn is_long(written: &str) -> bool {
    written.len() > 1000
}

/// The value of a field in one line, after the name.
pub(crate) fn value(json: &str) -> Result<String, serde_json::Error> {
    let (mut yaml, mut parts) = (" ".to_owned(), json::parts(json)?.into_iter().peekable());
    while let Some(part) = parts.next() {
        let text = match part {
            Part::Other(text) => text.replace(['\n', '\r', '\t'], " "),
            Part::String(text) => string(&text),
        };
        let is_name = matches!(parts.peek(), Some(Part::Other(next)) if next.trim_start().starts_with(':'));
        if is_name && is_long(&text) {
            yaml.push_str("? ");
        }
        yaml.push_str(&text);
    }
    Ok(yaml)
}

/// Quotes a string. Some programs refuse control characters, or take other characters for line breaks. Unlike JSON,
/// YAML has no surrogate pairs.
fn string(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    text::cell(&json)
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029")
        .replace('\u{feff}', "\\ufeff")
        .replace('\u{fffe}', "\\ufffe")
        .replace('\u{ffff}', "\\uffff")
}

/// The tag as people write it: `!!int`, `!Ref`, or `!` alone.
fn spelled(tag: &Tag) -> String {
    let whole = format!("{}{}", tag.handle, tag.suffix);
    whole.strip_prefix("tag:yaml.org,2002:").map_or(whole.clone(), |name| format!("!!{name}"))
}

/// Other programs give their own tags a meaning, such as `!include`, so the value without its tag would be wrong.
fn unknown(tag: &str) -> String {
    format!("the tag {tag} is not supported here; remove it, or put it in quotes with the value")
}

pub(crate) fn collection(bracket: &str, kind: &str, tag: Option<&Tag>) -> Result<String, String> {
    match tag.map(spelled) {
        Some(tag) if tag != "!" && tag.strip_prefix("!!") != Some(kind) => Err(unknown(&tag)),
        _ => Ok(bracket.to_owned()),
    }
}

/// The reason why a scalar with a tag is refused, in two wordings.
pub(crate) struct BadTag {
    pub quoting: String,
    /// For a value that may be a secret.
    pub discreet: String,
}

pub(crate) fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, BadTag> {
    let Some(tag) = tag.map(spelled) else {
        return Ok(if style == ScalarStyle::Plain { plain(text) } else { Value::string(text) });
    };
    let one_of = |words: &[&[u8]]| Some(plain(text)).filter(|value| words.contains(&value.as_bytes()));
    let value = match tag.as_str() {
        "!" | "!!str" => Some(Value::string(text)),
        "!!null" => one_of(&[b"null"]),
        "!!bool" => one_of(&[b"true", b"false"]),
        "!!int" => integer(text),
        "!!float" => decimal(text),
        "!vault" => {
            let why = "the value is encrypted with ansible-vault (!vault); use a decrypted copy outside the repository";
            return Err(BadTag { quoting: why.to_owned(), discreet: why.to_owned() });
        }
        _ => {
            let discreet =
                "the value begins with !, which YAML reads as a tag; put the value in quotes".to_owned();
            return Err(BadTag { quoting: unknown(&tag), discreet });
        }
    };
    value.ok_or_else(|| BadTag {
        quoting: format!("{:?} is no {tag} that JSON can hold", text::truncated(text)),
        discreet: format!("the value is no {tag} that JSON can hold"),
    })
}

fn integer(text: &str) -> Option<Value> {
    let in_base = |digits: &str, base| {
        let number = u128::from_str_radix(digits, base).ok().filter(|_| !digits.starts_with('+'));
        number.map(|number| Value::Json(number.to_string()))
    };
    match text.split_at_checked(2) {
        Some(("0x", digits)) => in_base(digits, 16),
        Some(("0o", digits)) => in_base(digits, 8),
        _ => decimal(text).filter(|_| !text.contains(['.', 'e', 'E'])),
    }
}

/// Writes a number as JSON demands, with all its digits: `+.50` becomes `0.50`.
fn decimal(text: &str) -> Option<Value> {
    let sign = if text.starts_with('-') { "-" } else { "" };
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (digits, exponent) = unsigned.split_at(unsigned.find(['e', 'E']).unwrap_or(unsigned.len()));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all = [whole, fraction].concat();
    if all.is_empty() || !all.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }

    let (whole, point) = (whole.trim_start_matches('0'), if fraction.is_empty() { "" } else { "." });
    Value::json(&format!("{sign}{whole:0>1}{point}{fraction}{exponent}")).ok()
}

/// The value of an unquoted scalar. Unlike in the core schema, a number that JSON cannot write with the same characters
/// is a string: `007` and `+49301234` are more often a code than a number.
pub(crate) fn plain(text: &str) -> Value {
    match text {
        "" | "~" | "Null" | "NULL" => unquoted("null"),
        "True" | "TRUE" | "False" | "FALSE" => unquoted(&text.to_ascii_lowercase()),
        text => unquoted(text),
    }
}

/// Explains why an unquoted value may not mean what its author thinks, as the rest of a sentence about it.
pub(crate) fn ambiguity(text: &str) -> Option<&'static str> {
    let is_octal =
        text.len() > 1 && text.starts_with('0') && text.bytes().all(|digit| matches!(digit, b'0'..=b'7'));
    // `1.0` is no id.
    if is_inexact(&plain(text)) && !text.trim_end_matches('0').ends_with('.') {
        Some(
            "is a number in YAML, and programs may read other digits. Put quotes around a version or an id, and correct a key that has the number already with `bellwether put --string`",
        )
    } else if ["yes", "no", "on", "off"].iter().any(|word| word.eq_ignore_ascii_case(text)) {
        Some("is stored as text, although Helm and PyYAML read a boolean. Write true or false, or use quotes")
    } else if is_octal {
        Some(
            "is stored as text, although Helm and PyYAML read an octal number. Write it in decimal, or use quotes",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_json(text: &str) -> Result<String, String> {
        crate::yaml_documents::to_json(text, None).map(|(json, _)| json).map_err(|error| error.to_string())
    }

    #[test]
    fn an_error_names_the_line() {
        for yaml in ["a:\n\tb: 1\n", "a:\n\u{a0}\u{a0}b: 1\n"] {
            assert!(to_json(yaml).is_err_and(|why| why.starts_with("line 2")), "{yaml}");
        }
    }

    /// Section 10.3 of YAML 1.2.2.
    #[test]
    fn scalars_follow_the_core_schema() {
        let value = |yaml: &str| to_json(&format!("- {yaml}")).map(|json| json[1..json.len() - 1].to_owned());
        for (json, spellings) in [
            ("null", &["", "~", "null", "Null", "NULL", "!!null ''", "!!null ~"][..]),
            ("true", &["true", "True", "TRUE", "!!bool 'true'"]),
            ("false", &["false", "False", "FALSE"]),
            (
                "31",
                &[
                    "31",
                    "!!int '31'",
                    "!!int 0x1F",
                    "!!int 0o37",
                    "!!int +031",
                    "!!float 31.",
                    "!<tag:yaml.org,2002:int> 31",
                ],
            ),
            ("-0.50e3", &["-0.50e3", "!!float -.50e3"]),
            ("\"31\"", &["'31'", "!!str 31", "! 31"]),
            ("[{}]", &["!!seq [!!map {}]", "! [{}]"]),
        ] {
            spellings.iter().for_each(|yaml| assert_eq!(value(yaml).as_deref(), Ok(json), "{yaml}"));
        }

        let of_yaml_1_1 = ["yes", "off", "tRue", "1_000", "0b1", "1:30", "2001-12-14"];
        let as_the_help_says = ["0x1F", "0o17", "007", "+1", ".5", "1.", ".inf", ".nan"];
        for text in of_yaml_1_1.into_iter().chain(as_the_help_says) {
            assert_eq!(value(text), Ok(format!("{text:?}")));
        }

        for bad in [
            "!Ref a",
            "!!binary AA==",
            "!!set {a}",
            "!x [1]",
            "!!str [1]",
            "!!int 1.5",
            "!!bool yes",
            "!!float .inf",
            "{!x a: 1}",
        ] {
            let why = value(bad).expect_err(bad);
            assert!(why.starts_with("line 1: ") && why.contains('!'), "{why}");
        }
    }

    #[test]
    fn files_are_read_as_people_write_them() {
        let yaml = "# comment\r\n---\r\nname: Alice # her name\r\nempty:\r\nzip: '01234'\r\nprice: 1.00\r\n\
                    on: yes\r\n8080: True\r\nlist:\r\n  - a: 1\r\n    b: []\r\n  - {c: \"d\\n\"}\r\ntext: |\r\n  x\r\n  y\r\n";
        let json = concat!(
            r#"{"name":"Alice","empty":null,"zip":"01234","price":1.00,"on":"yes","8080":true,"#,
            r#""list":[{"a":1,"b":[]},{"c":"d\n"}],"text":"x\ny\n"}"#
        );
        assert_eq!(to_json(yaml).expect("valid"), json);
        for empty in ["", "# nothing\n", "---\n"] {
            assert_eq!(to_json(empty).expect("valid"), "{}");
        }
        for bad in ["a: 1\n---\nb: 2", "? [a]\n: 1", "a: \"x", "<<: *a"] {
            assert!(to_json(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn json_becomes_yaml_in_one_line() {
        let json = "[\"\\ud83d\\ude00\",\n{\"a\\\"\": 1.00}]";
        assert_eq!(value(json).expect("text"), " [\"😀\", {\"a\\\"\": 1.00}]");
        assert!(value(r#""\ud800""#).is_err(), "half a character");
        assert_eq!([name("db"), name("No"), name("1"), name("a b")], ["db", "\"No\"", "\"1\"", "\"a b\""]);
    }
}
