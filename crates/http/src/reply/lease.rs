//! The id of a lease as text.

use std::borrow::Cow;
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use bellwether_node::session::ops::KeyValue;

/// The id of a lease. People read and write it in hexadecimal, as with `etcdctl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseId(pub i64);

impl LeaseId {
    /// `None`: the key has no lease.
    pub(crate) fn of_key(kv: &KeyValue) -> Option<Self> {
        (kv.lease != 0).then_some(Self(kv.lease))
    }
}

impl Display for LeaseId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            id if id < 0 => write!(f, "-{:015x}", id.unsigned_abs()),
            id => write!(f, "{id:016x}"),
        }
    }
}

impl FromStr for LeaseId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let id = i64::from_str_radix(text, 16).ok().filter(|id| *id != 0 && !text.starts_with('+'));
        let invalid = || format!("{text:?} is no lease: its id is hexadecimal, such as 32695410dcc0ca06");
        id.map(Self).ok_or_else(invalid)
    }
}

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<'_, str>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl JsonSchema for LeaseId {
    fn schema_name() -> Cow<'static, str> {
        "Lease".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "pattern": "^-?[0-9a-f]{15,16}$"})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_etcdctl() {
        for (text, id) in [
            ("32695410dcc0ca06", 0x3269_5410_dcc0_ca06),
            ("00000000000007fa", 0x7fa),
            ("-00000000000005f", -95),
            ("-8000000000000000", i64::MIN),
        ] {
            assert_eq!(text.parse(), Ok(LeaseId(id)));
            assert_eq!(LeaseId(id).to_string(), text);
        }
        assert_eq!("7fa".parse(), Ok(LeaseId(0x7fa)), "as in the key of a lock");
        for bad in ["", "0", "+1", "xyz", "80000000000000000"] {
            assert!(bad.parse::<LeaseId>().is_err(), "{bad}");
        }
    }
}
