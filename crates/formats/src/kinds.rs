//! Decides which bytes a value in a file stands for.
//!
//! Most formats cannot tell the plain text `shop` from the JSON string `"shop"`, and some cannot tell the number 5 from
//! the string `"5"`. The key's present value settles that. For example, Traefik has stored `http://app:80` as plain
//! text. If the file still says what an export says of that value, the key keeps its bytes. If the port was edited, the
//! new value is plain text, too.

use bellwether_client::{Key, Value};

use super::{FileFormat, Objects, Writer, json, read, typed};

#[derive(Clone, Copy, Debug)]
pub struct Kinds {
    /// `None` if the file gives the exact bytes of each value, as JSON Lines and dumps do.
    pub format: Option<FileFormat>,
    /// Whether the user wants all strings as plain text.
    pub is_raw: bool,
}

impl Kinds {
    /// The value to store for one that was read from the file. Once the key has the result, the result stays the same.
    pub fn resolve(self, in_file: &Value, present: Option<&Value>) -> Value {
        let as_wanted = |value: &Value| if self.is_raw { without_quotes(value) } else { value.clone() };
        let Some(present) = present else { return as_wanted(in_file) };

        let bare = without_quotes(in_file);
        let value = match self.format {
            // Plain text that was edited to `1.20` is a number from then on, but the file still has a string.
            Some(_) if reads_as(&bare, present) => bare,
            Some(format) if is_unedited(format, in_file, present) => as_wanted(present),
            Some(format) if is_plain_text(present) || is_edited_json(format, &bare, present) => bare,
            _ => as_wanted(in_file),
        };
        if reads_as(&value, present) { present.clone() } else { value }
    }

    /// Whether the file has put quotes around the present value, which [`Self::resolve`] does not store.
    pub fn drops_quotes(self, in_file: &Value, present: &Value) -> bool {
        !self.is_raw
            && !is_plain_text(present)
            && reads_as(&without_quotes(in_file), present)
            && self.format.is_some_and(|format| !is_unedited(format, in_file, present))
    }
}

/// A read leaves out the white space around JSON.
fn reads_as(written: &Value, read: &Value) -> bool {
    let bytes = written.as_bytes();
    read.as_bytes() == if matches!(read, Value::Json(_)) { bytes.trim_ascii() } else { bytes }
}

/// A format without types has only strings for objects, arrays and numbers such as `1.20`.
fn is_edited_json(format: FileFormat, bare: &Value, present: &Value) -> bool {
    let is_json = |text| Value::json(text).is_ok_and(|json| !is_json_string(&json));
    let is_string_in_file = !is_json_string(present) && is_json_string(&typed(&present.to_json().0));
    !format.is_nested() && is_string_in_file && str::from_utf8(bare.as_bytes()).is_ok_and(is_json)
}

/// Whether the value is text that is not JSON, such as `shop`.
pub fn is_plain_text(value: &Value) -> bool {
    matches!(value, Value::Bytes(bytes) if std::str::from_utf8(bytes).is_ok())
}

/// Whether the value is text in quotes, such as `"shop"`.
pub fn is_json_string(value: &Value) -> bool {
    matches!(value, Value::Json(json) if json.starts_with('"'))
}

/// Whether the value is JSON's `null`, which means that a setting has no value.
pub fn is_null(value: &Value) -> bool {
    matches!(value, Value::Json(json) if json == "null")
}

fn is_unedited(format: FileFormat, in_file: &Value, present: &Value) -> bool {
    // An editor or `jq` may have changed the layout of the whole file.
    if matches!((in_file, present), (Value::Json(one), Value::Json(other)) if json::is_same(one, other)) {
        return true;
    }
    let (mut writer, mut text) = (Writer::new(format, true), String::new());
    let written = writer.add(&Key::from("A"), present, None, &mut text);
    writer.end(&mut text);
    let entries = written.ok().and_then(|()| read(format.as_written(), &text, Objects::Whole).ok());
    entries.is_some_and(|entries| matches!(&entries[..], [entry] if entry.value == *in_file))
}

fn without_quotes(value: &Value) -> Value {
    let plain = value.plain();
    if *plain == *value.as_bytes() { value.clone() } else { Value::bytes(plain.into_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(text: &str) -> Value {
        Value::Json(text.to_owned())
    }

    #[test]
    fn an_unedited_value_keeps_its_bytes_in_every_format() {
        let texts = ["shop", "", " a ", "007", "Host(`a`) && 'b'", "a\\b", "é\"", "$HOME", "yes", "1e"]
            .map(Value::bytes);
        let values = texts
            .into_iter()
            .chain(["\"shop\"", "\"5\"", "5", "3.10", "true", "\"\\u0041\"", "[1,  2]"].map(json));
        for value in values {
            for format in FileFormat::WRITTEN.into_iter().filter(|it| *it != FileFormat::Jsonl) {
                let (mut writer, mut text) = (Writer::new(format, false), String::new());
                writer.add(&Key::from("DB"), &value, None, &mut text).expect("written");
                writer.end(&mut text);
                let in_file = read(format, &text, Objects::Split).expect("read").remove(0).value;
                assert_eq!(
                    Kinds { format: Some(format), is_raw: false }.resolve(&in_file, Some(&value)),
                    value,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn a_string_is_plain_text_if_its_key_has_that_or_the_user_wants_it() {
        let resolve = |format, is_raw, present: Option<Value>| {
            Kinds { format, is_raw }.resolve(&json("\"b\""), present.as_ref())
        };
        let (yaml, text, string) = (Some(FileFormat::Yaml), Value::bytes("b"), json("\"b\""));
        assert_eq!(resolve(yaml, false, Some(Value::bytes("a"))), text);
        assert_eq!(resolve(yaml, true, None), text);
        assert_eq!(resolve(yaml, true, Some(string.clone())), text);
        assert_eq!(resolve(yaml, false, None), string);
        assert_eq!(resolve(yaml, false, Some(json("\"a\""))), string);
        assert_eq!(resolve(None, false, Some(Value::bytes("b"))), string, "an exact file means what it says");
    }
}
