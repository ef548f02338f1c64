//! The document of a folder, and the keys that a document stands for.
//!
//! A document does not show everything. `{"db":{"port":1}}` is the key `db/port`, but also the key `db` with an object,
//! and `"a"` is a JSON string or plain text. So a document that is put back takes these forms from the folder.

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::reply::error::ApiError;
use crate::reply::value::{self, ShownValue};
use crate::reply::write_json;
use bellwether_base::diff::compact;
use bellwether_base::document::{self, Leaf, Mistake, Nesting, Place};
use bellwether_base::json;
use bellwether_base::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use bellwether_base::text::truncated;
use bellwether_node::session::ops::KeyValue;
use bellwether_node::session::{FolderRefusal, KeysSize, Wanted};

/// The form in which the values of a document are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An object that is one value stays one, and plain text stays plain. Anything new is as with `Json`.
    AsStored,
    /// Each field of an object is a key, and strings have quotes. The result depends only on the document.
    Json,
    /// As `Json`, but strings have no quotes.
    PlainText,
}

/// Writes the document of a folder, whose keys come in order.
pub(super) struct Writer<'a> {
    prefix: &'a str,
    nesting: Nesting,
    has_keys: bool,
}

impl<'a> Writer<'a> {
    pub(super) fn begin(text: &mut Vec<u8>, prefix: &'a str) -> Self {
        text.push(b'{');
        Self { prefix, nesting: Nesting::default(), has_keys: false }
    }

    pub(super) fn add(&mut self, text: &mut Vec<u8>, kv: &KeyValue) -> Result<(), ApiError> {
        let (name, (value, _)) = (str::from_utf8(&kv.key[self.prefix.len()..]), value::show(&kv.value));
        let (Ok(name), ShownValue::Json(_) | ShownValue::Text(_)) = (name, &value) else {
            return Err(ApiError::no_document(format!(
                "the key {} or its value is not text",
                shown(&kv.key)
            )));
        };
        let Place { closed, opened, name } =
            self.nesting.place(name).map_err(|keys| ApiError::no_document(keys.describe(self.prefix)))?;

        text.extend(std::iter::repeat_n(b'}', closed));
        text.extend(std::mem::replace(&mut self.has_keys, true).then_some(b','));
        for parent in opened {
            write_json(text, &parent);
            text.extend(b":{");
        }
        write_json(text, &name);
        text.push(b':');
        write_json(text, &value);
        Ok(())
    }

    pub(super) fn end(self, text: &mut Vec<u8>) {
        text.extend(std::iter::repeat_n(b'}', self.nesting.depth() + 1));
    }
}

/// About the size of [`keys`], without holding them. Each key repeats the names of its parents, so the length of the
/// document says little.
pub(super) fn size(prefix: &str, document: &RawValue) -> KeysSize {
    let mut size = KeysSize::default();
    // `keys` reports the mistakes.
    let _ = document::flatten(
        document,
        prefix,
        |_| false,
        |leaf| {
            size.add(leaf.key.len() + leaf.json.len());
            if size.exceeds_release() { Err(()) } else { Ok(()) }
        },
    );
    size
}

/// The keys of a document, for a folder that has the `present` keys, in order.
pub(super) fn keys(
    prefix: &str,
    document: &RawValue,
    form: Form,
    present: &[KeyValue],
) -> Result<Wanted, FolderRefusal> {
    let mut keys = Wanted::new();
    let mut size = KeysSize::default();
    let is_whole = |key: &str| form == Form::AsStored && is_stored_whole(present, key);
    let read = document::flatten(document, prefix, is_whole, |leaf| {
        let value = wanted(&leaf, form, value_of(present, leaf.key))?;
        size.add(leaf.key.len() + value.len());
        if keys.insert(Bytes::copy_from_slice(leaf.key.as_bytes()), value).is_some() {
            return Err(twice(leaf.key));
        }
        if size.exceeds_release() {
            return Err(FolderRefusal::TooLarge);
        }
        Ok(())
    })?;
    read.map_err(|mistake| match mistake {
        Mistake::NoObject => FolderRefusal::Invalid("the document must be a JSON object".to_owned()),
        Mistake::NoText { .. } => {
            FolderRefusal::Invalid("a name in the document is not valid text".to_owned())
        }
        Mistake::Twice { key, .. } => twice(&key),
    })?;

    // Names with a slash can make one key the parent of another.
    let mut nesting = Nesting::default();
    for key in keys.keys() {
        let key = str::from_utf8(key).expect("a document has only text");
        nesting.place(key).map_err(|keys| FolderRefusal::Invalid(keys.describe("")))?;
    }
    Ok(keys)
}

fn twice(key: &str) -> FolderRefusal {
    FolderRefusal::Invalid(format!("the document has the key {} twice", shown(key.as_bytes())))
}

/// The keys from this one on.
fn from<'a>(keys: &'a [KeyValue], key: &str) -> &'a [KeyValue] {
    &keys[keys.partition_point(|kv| kv.key < key.as_bytes())..]
}

fn value_of<'a>(keys: &'a [KeyValue], key: &str) -> Option<&'a Bytes> {
    from(keys, key).first().filter(|kv| kv.key == key).map(|kv| &kv.value)
}

/// Whether the key has an object, and no keys below it. `{}` does not count: it marks a section that has no keys yet.
fn is_stored_whole(present: &[KeyValue], key: &str) -> bool {
    let is_object =
        |value: &Bytes| matches!(value::show(value).0, ShownValue::Json(it) if json::has_fields(it.get()));
    value_of(present, key).is_some_and(is_object) && {
        let below = format!("{key}/");
        !from(present, &below).first().is_some_and(|kv| kv.key.starts_with(below.as_bytes()))
    }
}

/// The bytes to store for a value of the document.
fn wanted(
    Leaf { key, json, .. }: &Leaf<'_>,
    form: Form,
    present: Option<&Bytes>,
) -> Result<Bytes, FolderRefusal> {
    let mut is_plain = form == Form::PlainText;
    if let Some(present) = present.filter(|_| form == Form::AsStored) {
        let is_unedited = match value::show(present).0 {
            ShownValue::Json(old) => {
                serde_json::from_str(json).is_ok_and(|new| json::is_equivalent(old, new))
            }
            ShownValue::Text(old) => {
                let new = json::text_of(json);
                // Without its quotes, the string "1234" would be read back as a number.
                is_plain = new
                    .as_ref()
                    .is_none_or(|new| matches!(value::show(new.as_bytes()).0, ShownValue::Text(_)));
                new.is_some_and(|new| new == old)
            }
            ShownValue::Base64(_) => false,
        };
        // Not even the limits below apply, because etcd's clients can write longer keys and values.
        if is_unedited {
            return Ok(present.clone());
        }
    }

    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        let why =
            format!("a key has 1 to {MAX_KEY_BYTES} bytes, and {} has {}", shown(key.as_bytes()), key.len());
        return Err(FolderRefusal::Invalid(why));
    }
    let value = if is_plain && json.starts_with('"') {
        let no_text =
            || FolderRefusal::Invalid(format!("the value of {} is not valid text", shown(key.as_bytes())));
        json::text_of(json).ok_or_else(no_text)?.into_owned().into()
    } else {
        // Programs lay an array out in different ways, which would look like changes.
        present.filter(|present| *present == json).cloned().unwrap_or_else(|| compact(json).into())
    };
    if value.len() > MAX_VALUE_BYTES { Err(FolderRefusal::ValueTooLarge) } else { Ok(value) }
}

pub(super) fn shown(key: &[u8]) -> String {
    format!("{:?}", truncated(&String::from_utf8_lossy(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(keys: Wanted) -> Vec<KeyValue> {
        let row =
            |(key, value)| KeyValue { key, value, create_revision: 2, mod_revision: 2, version: 1, lease: 0 };
        keys.into_iter().map(row).collect()
    }

    fn put(document: &str, form: Form, present: &[KeyValue]) -> Result<Wanted, String> {
        keys("p/", serde_json::from_str(document).expect("JSON"), form, present)
            .map_err(|refusal| ApiError::from(refusal).text())
    }

    fn stored(document: &str, is_raw: bool) -> Result<Vec<KeyValue>, String> {
        put(document, if is_raw { Form::PlainText } else { Form::Json }, &[]).map(folder)
    }

    fn of(prefix: &str, keys: &[KeyValue]) -> Result<Vec<u8>, ApiError> {
        let mut text = Vec::new();
        let mut writer = Writer::begin(&mut text, prefix);
        keys.iter().try_for_each(|kv| writer.add(&mut text, kv))?;
        writer.end(&mut text);
        Ok(text)
    }

    fn pairs(keys: &[(&str, &'static str)]) -> Wanted {
        keys.iter().map(|(key, value)| (format!("p/{key}").into(), Bytes::from(*value))).collect()
    }

    #[test]
    fn an_edit_keeps_the_form_unless_the_request_names_one() {
        let present = folder(pairs(&[("db", "{ \"port\": 1 }"), ("new", "{}"), ("url", "a"), ("v", "1.10")]));
        let edited = r#"{"db": {"port": 2, "x/y": {}}, "new": {"a": "b"}, "url": "b", "v": 1.1}"#;
        let kept = [("db", r#"{"port":2,"x/y":{}}"#), ("new/a", r#""b""#), ("url", "b"), ("v", "1.1")];
        assert_eq!(put(edited, Form::AsStored, &present), Ok(pairs(&kept)));
        for form in [Form::Json, Form::PlainText] {
            assert_eq!(put(edited, form, &present), put(edited, form, &[]));
        }

        for like_json in [r#""1.10""#, r#""null""#, r#""\"q\"""#] {
            let stored = put(&format!(r#"{{"url":{like_json}}}"#), Form::AsStored, &present);
            assert_eq!(stored, Ok(pairs(&[("url", like_json)])), "it stays a string");
        }

        let both = folder(pairs(&[("db", r#"{"port":1}"#), ("db-2", "1"), ("db/port", "1")]));
        assert_eq!(put(r#"{"db":{"port":1}}"#, Form::AsStored, &both), Ok(pairs(&[("db/port", "1")])));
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
