//! The options of a call beyond its key and value, and their form in a request.

use std::time::Duration;

use crate::target::Target;
use crate::{Error, LeaseId};

/// The default time limit of a call, which is also the server's default.
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// When a write is acknowledged. `None` in the options leaves the choice to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ack {
    /// On the leader's disk. May be lost when the leader dies.
    Leader,
    /// On a majority's disks.
    Quorum,
    /// On every voter's disk.
    All,
}

impl Ack {
    pub fn as_str(self) -> &'static str {
        match self {
            Ack::Leader => "leader",
            Ack::Quorum => "quorum",
            Ack::All => "all",
        }
    }
}

/// The condition under which a write takes effect. The store checks the condition and writes in one step, so
/// two writers cannot both succeed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Condition {
    #[default]
    Always,
    /// The key was last changed at this revision.
    IfMatch(u64),
    /// The key does not exist.
    IfAbsent,
}

/// The lifetime of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ttl {
    /// Until it is deleted.
    #[default]
    Forever,
    /// The key is deleted after this time unless it is written again.
    For(Duration),
    /// The key keeps its current lease.
    Keep,
    /// The key is attached to this lease.
    Lease(LeaseId),
}

#[derive(Clone, Debug)]
pub struct WriteOptions {
    /// Only for writes of one key. A [`crate::Txn`] has conditions of its own.
    pub condition: Condition,
    /// Only for [`crate::Client::put`].
    pub ttl: Ttl,
    pub ack: Option<Ack>,
    /// By default, the client generates a key for each write. With a key of your own, a program that was interrupted
    /// can retry its write: the write takes effect once, and the retry gets the first response. The cluster remembers a
    /// key for an hour.
    pub idempotency_key: Option<String>,
    pub timeout: Duration,
}

impl Default for WriteOptions {
    fn default() -> Self {
        Self {
            condition: Condition::Always,
            ttl: Ttl::Forever,
            ack: None,
            idempotency_key: None,
            timeout: DEFAULT_TIMEOUT,
        }
    }
}

impl WriteOptions {
    /// Refuses options that the call would ignore.
    pub(crate) fn only(&self, condition: bool, ttl: bool) -> Result<(), Error> {
        if !condition && self.condition != Condition::Always {
            return Err(Error::invalid("only writes of one key can have this condition; use a transaction"));
        }
        if !ttl && self.ttl != Ttl::Forever {
            return Err(Error::invalid("only a put can have a time to live"));
        }
        Ok(())
    }

    pub(crate) fn on(&self, target: Target) -> Target {
        let target = target.with_some("ack", self.ack.map(Ack::as_str));
        match self.ttl {
            Ttl::Forever => target,
            Ttl::For(ttl) => target.with_time("ttl", ttl),
            Ttl::Keep => target.with("ttl", "keep"),
            Ttl::Lease(lease) => target.with("lease", lease),
        }
    }

    /// The conditional header of HTTP, RFC 9110 section 13.1.
    pub(crate) fn header(&self) -> Option<(&'static str, String)> {
        match self.condition {
            Condition::Always => None,
            Condition::IfMatch(revision) => Some(("if-match", format!("\"{revision}\""))),
            Condition::IfAbsent => Some(("if-none-match", "*".to_owned())),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// The reply has every write that was acknowledged before the read began, which needs a quorum. This is the
    /// default. With `false`, the node answers from its own data, which may be old.
    pub linearizable: bool,
    /// Waits until the node has applied this revision. With it, a client reads its own writes from any node.
    pub min_revision: Option<u64>,
    /// Reads the state at this revision instead of the newest one.
    pub revision: Option<u64>,
    /// Asks for the bytes exactly as they are stored. Only for [`crate::Client::get`]: otherwise the white
    /// space around a JSON value is left out.
    pub raw: bool,
    pub timeout: Duration,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self { linearizable: true, min_revision: None, revision: None, raw: false, timeout: DEFAULT_TIMEOUT }
    }
}

impl ReadOptions {
    pub(crate) fn on(&self, target: Target) -> Target {
        target.with_some("min_revision", self.min_revision).with_some("revision", self.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_spelt_as_the_api_reads_them() {
        let write = WriteOptions {
            condition: Condition::IfMatch(7),
            ttl: Ttl::For(Duration::from_millis(1500)),
            ack: Some(Ack::All),
            ..Default::default()
        };
        assert_eq!(write.on(Target::new("/")).as_str(), "/?ack=all&ttl=1500ms");
        assert_eq!(write.header(), Some(("if-match", "\"7\"".to_owned())));
        let read = ReadOptions { min_revision: Some(3), ..Default::default() };
        assert_eq!(read.on(Target::new("/")).as_str(), "/?min_revision=3");
    }

    #[test]
    fn options_without_effect_are_refused() {
        let conditional = WriteOptions { condition: Condition::IfAbsent, ..Default::default() };
        assert!(conditional.only(true, false).is_ok() && conditional.only(false, true).is_err());
        let short = WriteOptions { ttl: Ttl::Keep, ..Default::default() };
        assert!(short.only(false, true).is_ok() && short.only(true, false).is_err());
    }
}
