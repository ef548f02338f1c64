//! Decides which bytes a value in a file stands for.
//!
//! Most formats cannot tell the plain text `shop` from the JSON string `"shop"`, and some cannot tell the number 5 from
//! the string `"5"`. The key's present value settles that. For example, Traefik has stored `http://app:80` as plain
//! text. If the file still says what an export says of that value, the key keeps its bytes. If the port was edited, the
//! new value is plain text, too.

use bellwether_client::{Key, Value};

use super::{FileFormat, Writer, read};

#[derive(Clone, Copy, Debug)]
pub struct Kinds {
    /// `None` if the file gives the exact bytes of each value, as JSON Lines and dumps do.
    pub format: Option<FileFormat>,
    /// Whether the user wants all strings as plain text.
    pub is_raw: bool,
}

impl Kinds {
    /// The value to store for one that was read from the file.
    pub fn resolve(self, in_file: Value, present: Option<&Value>) -> Value {
        let (value, stays_text) = match self.format.zip(present) {
            Some((format, present)) if is_unedited(format, &in_file, present) => (present.clone(), false),
            Some((_, present)) => (in_file, is_plain_text(present)),
            None => (in_file, false),
        };
        if self.is_raw || stays_text { without_quotes(value) } else { value }
    }
}

/// Whether the value is text that is not JSON, such as `shop`.
pub fn is_plain_text(value: &Value) -> bool {
    matches!(value, Value::Bytes(bytes) if std::str::from_utf8(bytes).is_ok())
}

/// Whether the value is text in quotes, such as `"shop"`.
pub fn is_json_string(value: &Value) -> bool {
    matches!(value, Value::Json(json) if json.starts_with('"'))
}

fn is_unedited(format: FileFormat, in_file: &Value, present: &Value) -> bool {
    if in_file.as_bytes() == present.as_bytes() {
        return true;
    }
    let (mut writer, mut text) = (Writer::new(format, true), String::new());
    let written = writer.add(&Key::from("A"), present, None, &mut text);
    writer.end(&mut text);
    let entries = written.ok().and_then(|()| read(format.as_written(), &text, true).ok());
    entries.is_some_and(|entries| matches!(&entries[..], [entry] if entry.value == *in_file))
}

fn without_quotes(value: Value) -> Value {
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
                let in_file = read(format, &text, false).expect("read").remove(0).value;
                assert_eq!(
                    Kinds { format: Some(format), is_raw: false }.resolve(in_file, Some(&value)),
                    value,
                    "{text}"
                );
            }
        }
    }

    #[test]
    fn a_string_is_plain_text_if_its_key_has_that_or_the_user_wants_it() {
        let resolve = |format, is_raw, present: Option<Value>| {
            Kinds { format, is_raw }.resolve(json("\"b\""), present.as_ref())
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
