//! Shortens a message of any protocol to one line, such as `vote term=3 from=node-2 last_index=1`.

use std::collections::BTreeSet;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::super::excerpt;

/// The items of a list that are shown.
const ITEMS: usize = 3;
const VALUE_CHARS: usize = 16;

/// `None` for a binary message.
pub(crate) fn text(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    // A character may have been cut at the end.
    let text = text.trim_end_matches(char::REPLACEMENT_CHARACTER);
    let is_binary = |c: char| c == char::REPLACEMENT_CHARACTER || c.is_control() && !c.is_whitespace();
    (!text.contains(is_binary)).then(|| text.to_owned())
}

/// `keys` are those that the grader has written, by which a log entry is recognised.
pub(crate) fn label(bytes: &[u8], keys: &BTreeSet<String>) -> String {
    let Some(text) = text(bytes) else { return "binary data".to_owned() };
    let first_line = text.lines().next().unwrap_or_default();
    let (head, body) = match first_line.split(' ').collect::<Vec<_>>()[..] {
        [version, "200", ..] if version.starts_with("HTTP/") => ("", body_of(&text)),
        [version, status, ..] if version.starts_with("HTTP/") => (status, body_of(&text)),
        [_, path, version] if version.starts_with("HTTP/") => {
            (path.rsplit('/').next().unwrap_or(path), body_of(&text))
        }
        _ => ("", text.as_str()),
    };

    let fields = body.find('{').map(|start| fields(&body[start..])).unwrap_or_default();
    let mut words: Vec<String> =
        fields.iter().map(|(name, value)| format!("{name}={}", describe(value, keys))).collect();
    if words.is_empty() {
        words.extend(body.split_whitespace().map(str::to_owned));
    }
    let label = format!("{head} {}", words.join(" ")).trim().to_owned();
    if label.is_empty() { "200".to_owned() } else { label }
}

/// Whether a message belongs to an election, based on its label.
pub(crate) fn is_vote(label: &str) -> bool {
    let label = label.to_lowercase();
    label.contains("vote") || label.contains("elect")
}

pub(crate) fn is_pre_vote(label: &str) -> bool {
    let label = label.to_lowercase();
    let names_it = ["prevote", "pre-vote", "pre_vote", "pre=true"].iter().any(|word| label.contains(word));
    names_it && !label.contains("vote=false")
}

/// The value of the field `term` in a label.
pub(crate) fn term(label: &str) -> Option<u64> {
    let mut fields = label.split(' ').filter_map(|word| word.split_once('='));
    fields.find(|(name, _)| name.eq_ignore_ascii_case("term"))?.1.parse().ok()
}

fn body_of(http: &str) -> &str {
    http.split_once("\r\n\r\n").map_or("", |(_, body)| body)
}

/// The fields of a JSON object in their order, as far as it is complete.
fn fields(json: &str) -> Vec<(String, Value)> {
    struct Fields<'a>(&'a mut Vec<(String, Value)>);

    impl<'de> Visitor<'de> for Fields<'_> {
        type Value = ();

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
            while let Some(name) = map.next_key::<String>()? {
                let value = map.next_value();
                self.0.push((name, value.as_ref().map_or_else(|_| "…".into(), Value::clone)));
                value?;
            }
            Ok(())
        }
    }

    let mut fields = Vec::new();
    // Only the beginning of a long message is kept, so an error is to be expected.
    let _ = serde_json::Deserializer::from_str(json).deserialize_map(Fields(&mut fields));
    fields
}

fn describe(value: &Value, keys: &BTreeSet<String>) -> String {
    match value {
        Value::String(text) => excerpt(text, VALUE_CHARS),
        Value::Array(items) => {
            let shown: Vec<String> = items.iter().take(ITEMS).map(|item| describe_item(item, keys)).collect();
            format!("[{}{}]", shown.join(" "), if items.len() > ITEMS { " …" } else { "" })
        }
        Value::Object(fields) => format!("{{{} fields}}", fields.len()),
        _ => value.to_string(),
    }
}

/// A log entry as its key and its term, such as `paid712/t2`.
fn describe_item(item: &Value, keys: &BTreeSet<String>) -> String {
    if !item.is_object() && !item.is_array() {
        return describe(item, keys);
    }
    let text = item.to_string();
    let key =
        text.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| keys.contains(*word)).unwrap_or("entry");
    match item.get("term").or(item.get("Term")).filter(|term| term.is_number()) {
        Some(term) => format!("{key}/t{term}"),
        None => key.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_has_the_route_and_the_fields_in_their_order() {
        let keys = BTreeSet::from(["paid7".to_owned()]);
        for (message, expected) in [
            (
                "POST /raft/vote HTTP/1.1\r\nHost: a\r\n\r\n{\"term\":3,\"from\":\"node-2\"}",
                "vote term=3 from=node-2",
            ),
            ("HTTP/1.1 200 OK\r\n\r\n10\r\n{\"granted\":true}\r\n0\r\n\r\n", "granted=true"),
            ("HTTP/1.0 500 Error\r\n\r\n", "500"),
            (r#"{"entries":[{"term":1},{"term":2,"key":"paid7"}]}"#, "entries=[entry/t1 paid7/t2]"),
            (r#"{"term":1,"entries":[{"te"#, "term=1 entries=…"),
            ("VOTE 3 node-2\n", "VOTE 3 node-2"),
            ("\0\0\x01", "binary data"),
        ] {
            assert_eq!(label(message.as_bytes(), &keys), expected);
        }
    }
}
