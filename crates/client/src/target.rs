//! The path and the query of a request, with every string percent-encoded.

use std::fmt::{Display, Write};
use std::time::Duration;

use crate::key::{encode, encode_key};
use crate::{Error, KeyRange};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target(String);

impl Target {
    pub(crate) fn new(path: &str) -> Self {
        Self(path.to_owned())
    }

    /// A path that ends with a key or a name: `/key/users/7`.
    pub(crate) fn of(path: &str, name: &str) -> Result<Self, Error> {
        let name = encode_key(name).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Self(format!("{path}/{name}")))
    }

    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Self {
        let first = if self.0.contains('?') { '&' } else { '?' };
        // Writing to a string cannot fail.
        let _ = write!(self.0, "{first}{name}={}", encode(&value.to_string()));
        self
    }

    pub(crate) fn with_some(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds a duration with the unit that the server expects. It is never `0ms`, which could be read as "no
    /// limit".
    pub(crate) fn with_time(self, name: &str, time: Duration) -> Self {
        self.with(name, format_args!("{}ms", time.as_millis().max(1)))
    }

    /// Adds the range as the routes for several keys read it.
    pub(crate) fn with_range(self, range: &KeyRange) -> Self {
        match range {
            KeyRange::All => self,
            KeyRange::Prefix(prefix) => self.with("prefix", prefix),
            KeyRange::Key(key) => self.with("start", key).with("end", format_args!("{key}\0")),
            KeyRange::From(start) => self.with("start", start),
            KeyRange::Between(start, end) => self.with("start", start).with("end", end),
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_encoded() {
        let target = Target::of("/key", "a b/c?").expect("a key");
        let target = target.with("ttl", "30s").with_some("lease", None::<u8>).with("by", -1);
        assert_eq!(target.as_str(), "/key/a%20b/c%3F?ttl=30s&by=-1");
        let target = Target::new("/v1/keys").with_time("timeout", Duration::ZERO);
        assert_eq!(target.as_str(), "/v1/keys?timeout=1ms");
        assert!(Target::of("/key", "").is_err());
    }

    #[test]
    fn ranges_are_spelt_as_the_api_reads_them() {
        let query = |range: KeyRange| Target::new("").with_range(&range).0;
        assert_eq!(query(KeyRange::All), "");
        assert_eq!(query(KeyRange::prefix("a/&")), "?prefix=a/%26");
        assert_eq!(query(KeyRange::key("a")), "?start=a&end=a%00");
        assert_eq!(query(KeyRange::between("a", "b+")), "?start=a&end=b%2B");
        assert_eq!(query(KeyRange::from("a")), "?start=a");
    }
}
