//! Keys and changes, as lists, watches and transactions show them.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

use crate::json::{Fields, json_line};
use crate::value::{Encoding, decode};
use crate::{Error, Key, LeaseId, Value};

/// A key with its value. With serde_json, it serializes as the HTTP API shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyValue {
    #[serde(flatten, serialize_with = "fields")]
    pub key: Key,
    /// Empty bytes if only the keys were asked for.
    #[serde(flatten, serialize_with = "fields")]
    pub value: Value,
    /// The revision of the last write. [`crate::Condition::IfMatch`] takes this number.
    pub revision: u64,
    /// The revision of the first write since the key was missing.
    pub create_revision: u64,
    /// The number of writes since then.
    pub version: u64,
    /// The key is deleted when this lease ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
}

impl KeyValue {
    /// The key as the HTTP API shows it, in one line. The value keeps all its digits.
    pub fn to_json(&self) -> String {
        json_line(self)
    }

    /// Reads a key as [`KeyValue::to_json`] and the HTTP API write it. The fields after the value may be missing.
    pub fn from_json(json: &str) -> Result<Self, Error> {
        let row: Row = serde_json::from_str(json).map_err(|error| Error::invalid(error.to_string()))?;
        if row.value.is_none() {
            return Err(Error::invalid("missing field `value`"));
        }
        row.entry().map_err(Error::invalid)
    }
}

fn fields<'a, T, S: Serializer>(part: &'a T, to: S) -> Result<S::Ok, S::Error>
where
    Fields<&'a T>: Serialize,
{
    Fields(part).serialize(to)
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Change {
    Put(KeyValue),
    Delete {
        #[serde(flatten, serialize_with = "fields")]
        key: Key,
        revision: u64,
    },
}

impl Change {
    pub fn key(&self) -> &Key {
        match self {
            Change::Put(entry) => &entry.key,
            Change::Delete { key, .. } => key,
        }
    }

    pub fn revision(&self) -> u64 {
        match self {
            Change::Put(entry) => entry.revision,
            Change::Delete { revision, .. } => *revision,
        }
    }

    /// The change as the HTTP API shows it, in one line.
    pub fn to_json(&self) -> String {
        json_line(self)
    }
}

/// An object of the API that is about one key.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row<'a> {
    key: String,
    key_encoding: Option<Encoding>,
    r#type: Option<ChangeKind>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
    #[serde(default)]
    revision: u64,
    #[serde(default)]
    create_revision: u64,
    #[serde(default)]
    version: u64,
    lease: Option<LeaseId>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum ChangeKind {
    Put,
    Delete,
}

/// Reads a value that may be `null`, which an `Option` alone would take for a missing one.
pub(crate) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(from).map(Some)
}

impl Row<'_> {
    pub(crate) fn entry(self) -> Result<KeyValue, String> {
        let value = match self.value {
            Some(value) => Value::from_fields(value, self.encoding)?,
            None => Value::bytes(""),
        };
        Ok(KeyValue {
            key: key(self.key, self.key_encoding)?,
            value,
            revision: self.revision,
            create_revision: self.create_revision,
            version: self.version,
            lease: self.lease,
        })
    }

    pub(crate) fn change(self) -> Result<Change, String> {
        match self.r#type {
            Some(ChangeKind::Delete) => {
                Ok(Change::Delete { key: key(self.key, self.key_encoding)?, revision: self.revision })
            }
            Some(ChangeKind::Put) => self.entry().map(Change::Put),
            None => Err("a change without a type".to_owned()),
        }
    }
}

pub(crate) fn key(text: String, encoding: Option<Encoding>) -> Result<Key, String> {
    match encoding {
        None | Some(Encoding::Text) => Ok(Key::from(text)),
        Some(Encoding::Base64) => decode(&text).map(Key::from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(json: &str) -> Result<Change, String> {
        serde_json::from_str::<Row>(json).map_err(|error| error.to_string())?.change()
    }

    #[test]
    fn changes_are_read_as_the_api_writes_them() {
        let put = r#"{"type":"put","key":"/w==","keyEncoding":"base64","value":null,"revision":9,
            "createRevision":4,"version":2,"lease":"32695410dcc0ca06"}"#;
        let put = change(put).expect("a put");
        let Change::Put(entry) = &put else { panic!("{put:?}") };
        assert_eq!((entry.key.as_bytes(), &entry.value), (&b"\xff"[..], &Value::Json("null".to_owned())));
        assert_eq!((entry.create_revision, entry.version, put.revision()), (4, 2, 9));
        assert_eq!(entry.lease.map(|lease| lease.to_string()).as_deref(), Some("32695410dcc0ca06"));

        let delete = change(r#"{"type":"delete","key":"a","revision":9}"#).expect("a delete");
        assert_eq!(delete, Change::Delete { key: Key::from("a"), revision: 9 });
        for read in [put, delete] {
            assert_eq!(change(&read.to_json()), Ok(read), "written and read again");
        }
        let long =
            change("{\"type\":\"put\",\"key\":\"a\",\"value\":{\n\"b\":1},\"revision\":9}").expect("a put");
        assert!(!long.to_json().contains('\n') && long.to_json().contains("\"value\":{ \"b\":1}"));
        let text = change(r#"{"type":"put","key":"a","value":"1","encoding":"text","revision":9}"#);
        let Ok(Change::Put(entry)) = &text else { panic!("{text:?}") };
        assert_eq!(entry.value, Value::bytes("1"));
        assert_eq!(KeyValue::from_json(&entry.to_json()).as_ref(), Ok(entry));
        assert!(KeyValue::from_json(r#"{"key":"a","value":null}"#).is_ok());
        assert!(KeyValue::from_json(r#"{"key":"a"}"#).is_err(), "no value");
        for bad in
            [r#"{"key":"a","revision":9}"#, r#"{"type":"put","key":"a","value":"?","encoding":"base64"}"#]
        {
            assert!(change(bad).is_err(), "{bad}");
        }
    }
}
