//! Reads JSON that is known to be valid, without changing its spelling.
//!
//! serde_json either builds a value, which loses the digits of `1.10`, or skips one, so that each level of an object
//! parses all those below it again. [`Tokens`] keep the text, and need one pass at any depth.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

/// How deep JSON may nest: as deep as most parsers allow, ours included.
pub const MAX_DEPTH: usize = 128;

/// The brackets, colons, commas, strings, numbers and words of JSON, each as it is written.
#[derive(Clone)]
pub struct Tokens<'a> {
    json: &'a str,
    /// The offset of the next token.
    offset: usize,
}

impl<'a> Tokens<'a> {
    pub fn of(json: &'a RawValue) -> Self {
        Self { json: json.get(), offset: 0 }
    }

    /// The offset of the next token.
    pub fn offset(&self) -> usize {
        self.offset
    }

    /// The text from the next token on.
    pub fn rest(&self) -> &'a str {
        &self.json[self.offset..]
    }

    /// Takes the whole value that begins with the next token.
    pub fn value(&mut self) -> &'a str {
        let start = self.offset;
        let mut depth = 0_usize;
        loop {
            match self.next().expect("valid JSON has whole values") {
                "{" | "[" => depth += 1,
                "}" | "]" => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return self.json[start..self.offset].trim_ascii_end();
            }
        }
    }
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let rest = self.rest();
        let length = match rest.as_bytes().first()? {
            b'{' | b'}' | b'[' | b']' | b':' | b',' => 1,
            b'"' => string_length(rest.as_bytes()),
            _ => {
                let is_end = |byte: u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
                rest.bytes().position(is_end).unwrap_or(rest.len())
            }
        };
        self.offset = self.json.len() - rest[length..].trim_ascii_start().len();
        Some(&rest[..length])
    }
}

/// The bytes of the string at the beginning, including its quotes.
fn string_length(json: &[u8]) -> usize {
    let mut rest = json[1..].iter();
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => break,
            b'\\' => drop(rest.next()),
            _ => {}
        }
    }
    json.len() - rest.len()
}

/// The text of a string. `None` for other JSON, and for a string with half a character, such as `"\ud800"`.
pub fn text_of(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') { serde_json::from_str(json).ok().map(Cow::Owned) } else { Some(inner.into()) }
}

/// Whether this JSON begins with an object that has a field.
pub fn has_fields(json: &str) -> bool {
    json.strip_prefix('{').is_some_and(|inner| inner.trim_ascii_start().starts_with('"'))
}

/// The deepest nesting.
pub fn depth(json: &RawValue) -> usize {
    // Each put passes here, and only its brackets matter, so this is quicker than tokens.
    let json = json.get().as_bytes();
    let mut offset = 0;
    let mut depth = 0_usize;
    let mut deepest = 0;
    while let Some(byte) = json.get(offset) {
        match byte {
            b'"' => offset += string_length(&json[offset..]) - 1,
            b'[' | b'{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        offset += 1;
    }
    deepest
}

/// Whether two values differ at most in what a program loses when it parses and prints them: white space, escapes and
/// the order of fields. Numbers must have the same digits, because `1.10` may be a version.
pub fn is_equivalent(one: &RawValue, other: &RawValue) -> bool {
    let canonical = |json| {
        let mut text = String::new();
        (depth(json) <= MAX_DEPTH).then(|| write_canonical(&mut Tokens::of(json), &mut text))?;
        Some(text)
    };
    one.get() == other.get() || canonical(one).is_some_and(|one| Some(one) == canonical(other))
}

/// Takes the next value, and writes it in the one spelling that all its equivalents share.
fn write_canonical(tokens: &mut Tokens<'_>, text: &mut String) {
    let first = tokens.next().expect("valid JSON has whole values");
    match first {
        "[" => {
            text.push('[');
            while has_next_part(tokens) {
                write_canonical(tokens, text);
                text.push(',');
            }
            text.push(']');
        }
        "{" => {
            // Of two fields with one name, programs keep the later one.
            let mut fields = BTreeMap::new();
            while has_next_part(tokens) {
                let mut name = String::new();
                let mut value = String::new();
                write_canonical(tokens, &mut name);
                tokens.next();
                write_canonical(tokens, &mut value);
                fields.insert(name, value);
            }
            text.push('{');
            text.extend(fields.iter().flat_map(|(name, value)| [name, ":", value, ","]));
            text.push('}');
        }
        _ => match text_of(first) {
            Some(string) => text.push_str(&serde_json::Value::from(string).to_string()),
            None => text.push_str(first),
        },
    }
}

/// Goes to the next item of an array or field of an object. If there is none, takes the closing bracket.
pub fn has_next_part(tokens: &mut Tokens<'_>) -> bool {
    let is_end = tokens.rest().starts_with([']', '}']);
    if is_end || tokens.rest().starts_with(',') {
        tokens.next();
    }
    !is_end
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(json: &str) -> &RawValue {
        serde_json::from_str(json).expect(json)
    }

    #[test]
    fn tokens_and_values_keep_their_spelling() {
        let json = raw("{ \"a\\\"\\\\\" : [1.10 ,\"]\"]\n, \"b\":null}");
        let tokens =
            ["{", r#""a\"\\""#, ":", "[", "1.10", ",", r#""]""#, "]", ",", r#""b""#, ":", "null", "}"];
        assert_eq!(Vec::from_iter(Tokens::of(json)), tokens);

        let mut tokens = Tokens::of(json);
        tokens.nth(2);
        assert_eq!((tokens.value(), tokens.next()), (r#"[1.10 ,"]"]"#, Some(",")));
    }

    #[test]
    fn only_what_programs_lose_is_no_difference() {
        let is_same = |one, other| is_equivalent(raw(one), raw(other));
        assert!(is_same(r#"{"b": [{"y":1,"x":"\u00e9"}], "a":1.10}"#, r#"{"a":1.10,"b":[{"x":"é","y":1}]}"#));
        assert!(is_same(r#"{"a":1,"a":"\ud800"}"#, r#"{"a":"\ud800"}"#));
        for (one, other) in [
            ("1.10", "1.1"),
            ("[1,2]", "[2,1]"),
            ("[1,2]", "[12]"),
            ("1", r#""1""#),
            ("[[]]", "[]"),
            ("{}", "[]"),
        ] {
            assert!(!is_same(one, other), "{one} {other}");
        }

        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(!is_equivalent(raw(&deep), raw("[]")) && is_equivalent(raw(&deep), raw(&deep)));
    }
}
