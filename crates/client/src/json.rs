//! Keys and values as fields of a JSON object, with the names of the HTTP API.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::ser::{Error, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::{Key, Value};

/// For `#[serde(flatten)]`: a [`Key`] as `key` and `keyEncoding`, or a [`Value`] as `value` and `encoding`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fields<T>(pub T);

impl Serialize for Fields<&Key> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self.0.as_str() {
            Some(key) => to.collect_map([("key", key)]),
            None => to.collect_map([
                ("key", &*BASE64_STANDARD.encode(self.0.as_bytes())),
                ("keyEncoding", "base64"),
            ]),
        }
    }
}

impl Serialize for Fields<&Value> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let (json, encoding) = self.0.to_json();
        let mut fields = to.serialize_map(None)?;
        fields.serialize_entry("value", &Verbatim(json))?;
        if let Some(encoding) = encoding {
            fields.serialize_entry("encoding", encoding)?;
        }
        fields.end()
    }
}

impl Serialize for Fields<Value> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Fields(&self.0).serialize(to)
    }
}

/// JSON text that is written as it is, so that numbers keep their digits. Other text is an error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verbatim<T>(pub(crate) T);

impl<T: AsRef<str>> Serialize for Verbatim<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<&RawValue>(self.0.as_ref()).map_err(S::Error::custom)?.serialize(to)
    }
}

/// The object in one line. Panics if it holds a [`Value::Json`] that is not JSON.
pub fn json_line(object: &impl Serialize) -> String {
    let json = serde_json::to_string(object).expect("the values are valid JSON");
    // JSON has line ends only between its parts, where a space means the same.
    json.replace(['\n', '\r'], " ")
}
