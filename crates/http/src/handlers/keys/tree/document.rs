//! Converts between the keys of a folder and one JSON document: the key `db/port` is the field `port` of the field `db`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::reply::error::ApiError;
use crate::reply::value::{self, Encoding, ShownValue};
use crate::reply::write_json;
use bellwether_base::diff::compact;
use bellwether_base::limits::{MAX_KEY_BYTES, MAX_RELEASE_KEYS};
use bellwether_base::text::truncated;
use bellwether_node::session::ops::KeyValue;
use bellwether_node::session::{FolderRefusal, Wanted};

/// The document of a folder whose keys are in order. All keys below `a/` then follow each other.
pub(super) fn of(prefix: &str, keys: &[KeyValue]) -> Result<Vec<u8>, ApiError> {
    if let Some((parent, child)) = parent_with_value(keys.iter().map(|kv| &kv.key)) {
        return Err(ApiError::no_document(describe_parent(parent, child)));
    }

    let (mut text, mut open) = (b"{".to_vec(), Vec::new());
    for kv in keys {
        let (name, (value, _)) = (str::from_utf8(&kv.key[prefix.len()..]), value::show(&kv.value));
        let (Ok(name), ShownValue::Json(_) | ShownValue::Text(_)) = (name, &value) else {
            return Err(ApiError::no_document(format!(
                "the key {} or its value is not text",
                shown(&kv.key)
            )));
        };
        let mut parents: Vec<&str> = name.split('/').collect();
        let name = parents.pop().expect("a split has a part");

        let shared = open.iter().zip(&parents).take_while(|(open, parent)| open == parent).count();
        text.extend(std::iter::repeat_n(b'}', open.len() - shared));
        // Only the first key follows the opening brace.
        text.extend((text.len() > 1).then_some(b','));
        for parent in &parents[shared..] {
            write_json(&mut text, parent);
            text.extend(b":{");
        }
        write_json(&mut text, &name);
        text.push(b':');
        write_json(&mut text, &value);
        open = parents;
    }
    text.extend(std::iter::repeat_n(b'}', open.len() + 1));
    Ok(text)
}

/// The keys of a document. An array and an empty object are values. With `is_raw`, strings become plain text.
pub(super) fn keys(
    prefix: &str,
    document: &RawValue,
    is_raw: bool,
) -> Result<BTreeMap<Bytes, Wanted>, ApiError> {
    if !document.get().starts_with('{') {
        return Err(ApiError::invalid("the document must be a JSON object"));
    }

    let (mut keys, mut objects) = (BTreeMap::new(), vec![(prefix.to_owned(), document)]);
    while let Some((prefix, object)) = objects.pop() {
        let mut names = BTreeSet::new();
        for (name, value) in fields_of(object)? {
            let key = format!("{prefix}{name}");
            if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
                let why = format!(
                    "a key has 1 to {MAX_KEY_BYTES} bytes, and {} has {}",
                    shown(key.as_bytes()),
                    key.len()
                );
                return Err(ApiError::invalid(why));
            }
            let twice =
                || ApiError::invalid(format!("the document has the key {} twice", shown(key.as_bytes())));
            if !names.insert(name) {
                return Err(twice());
            }

            let inner = value.get().strip_prefix('{');
            if inner.is_some_and(|inner| inner.trim_ascii_start() != "}") {
                objects.push((format!("{key}/"), value));
            } else if keys.insert(Bytes::from(key.clone()), wanted(value, is_raw)?).is_some() {
                return Err(twice());
            }
            // Each key repeats the names of its parents, so many of them can be far larger than the document.
            if keys.len() + objects.len() > MAX_RELEASE_KEYS {
                return Err(FolderRefusal::TooLarge.into());
            }
        }
    }
    match parent_with_value(keys.keys()) {
        Some((parent, child)) => Err(ApiError::invalid(describe_parent(parent, child))),
        None => Ok(keys),
    }
}

fn wanted(value: &RawValue, is_raw: bool) -> Result<Wanted, ApiError> {
    let is_text = is_raw && value.get().starts_with('"');
    let stored = value::stored(value, if is_text { Encoding::Text } else { Encoding::Json })?;
    // Programs lay an array out in different ways, which would look like changes.
    Ok(match value.get().starts_with(['[', '{']) {
        true => Wanted { value: compact(value.get()).into(), as_sent: Some(stored) },
        false => Wanted { value: stored, as_sent: None },
    })
}

/// Finds two keys such as `db` and `db/port`, among keys that are in order.
fn parent_with_value<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Option<(&'a Bytes, &'a Bytes)> {
    // Each of these is the beginning of the next one. `db-2` comes between `db` and `db/port`.
    let mut beginnings: Vec<&Bytes> = Vec::new();
    for key in keys {
        while beginnings.pop_if(|last| !key.starts_with(last)).is_some() {}
        if let Some(parent) = beginnings.last().filter(|last| key[last.len()] == b'/') {
            return Some((parent, key));
        }
        beginnings.push(key);
    }
    None
}

fn describe_parent(parent: &[u8], child: &[u8]) -> String {
    format!("{} has a value, and is also the parent of {}", shown(parent), shown(child))
}

pub(super) fn shown(key: &[u8]) -> String {
    format!("{:?}", truncated(&String::from_utf8_lossy(key)))
}

/// The fields of an object. A map would keep only one of two fields with the same name.
fn fields_of(object: &RawValue) -> Result<Vec<(String, &RawValue)>, ApiError> {
    struct Fields;

    impl<'a> Visitor<'a> for Fields {
        type Value = Vec<(String, &'a RawValue)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'a>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
            // One more than a folder may have is enough for the refusal. The others would only take memory.
            let first = std::iter::from_fn(|| fields.next_entry().transpose())
                .take(MAX_RELEASE_KEYS + 1)
                .collect::<Result<_, _>>()?;
            while fields.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
            Ok(first)
        }
    }

    let fields = serde_json::Deserializer::from_str(object.get()).deserialize_map(Fields);
    fields.map_err(|error| ApiError::invalid(format!("a name in the document is not valid text: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(document: &str, is_raw: bool) -> Result<Vec<KeyValue>, String> {
        let keys =
            keys("p/", serde_json::from_str(document).expect("JSON"), is_raw).map_err(|it| it.text())?;
        Ok(keys
            .into_iter()
            .map(|(key, it)| KeyValue {
                key,
                value: it.value,
                create_revision: 2,
                mod_revision: 2,
                version: 1,
                lease: 0,
            })
            .collect())
    }

    #[test]
    fn a_document_comes_back() {
        for document in
            ["{}", r#"{"":1,"a-b":[1," "],"a":{"":{"x":null},"b":{"c":1.50,"d":{}},"e":"é\n"},"z":"5"}"#]
        {
            let back = of("p/", &stored(document, false).expect("valid")).expect("a document");
            assert_eq!(str::from_utf8(&back), Ok(document));
        }
    }

    #[test]
    fn values_have_one_spelling() {
        let values = |is_raw| stored(r#"{"a": [1, "b c"], "b": "x", "c": { }}"#, is_raw).expect("valid");
        let values = |is_raw| values(is_raw).into_iter().map(|kv| kv.value).collect::<Vec<_>>();
        assert_eq!(values(false), [r#"[1,"b c"]"#, r#""x""#, "{}"]);
        assert_eq!(values(true), [r#"[1,"b c"]"#, "x", "{}"]);
    }

    #[test]
    fn each_mistake_is_named() {
        for (document, says) in [
            ("[1]", "object"),
            (r#"{"a":1,"a":2}"#, "twice"),
            (r#"{"a":{"b":1},"a":{"c":1}}"#, "twice"),
            (r#"{"a/b":1,"a":{"b":2}}"#, "twice"),
            (r#"{"a":1,"a-b":1,"a/b":2}"#, r#""p/a" has a value"#),
            (r#"{"\ud800":1}"#, "not valid text"),
        ] {
            let error = stored(document, false).expect_err(document);
            assert!(error.contains(says), "{document}: {error}");
        }
    }
}
