//! The query parameters of plain HTTP, and the values that each of them takes.
//!
//! One name can have different limits on different routes: `limit` is 1000 at most on `/status`, and 10,000 on
//! `/v1/keys`.

pub use bellwether_api::limits::{MAX_TTL_S, MIN_TTL_S};
pub use bellwether_base::limits::MAX_ROWS;

/// A query parameter of a route.
#[derive(Clone, Copy, Debug)]
pub struct Param {
    pub name: &'static str,
    pub takes: ParamType,
    /// A description in a few words.
    pub about: &'static str,
}

/// The type of a parameter, and the values that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamType {
    Text,
    /// `true` or `false`. The name alone means `true`.
    Flag,
    /// A number from the first to the second.
    Number(u64, u64),
    /// A number that may be negative.
    Integer,
    /// A time from the first to the second, in milliseconds. Written as `500ms`, `2s` or `500`.
    Time(u64, u64),
    /// The time to live of a lease.
    TimeToLive,
    /// A time to live, or `keep`.
    TimeToLiveOrKeep,
    /// The id of a lease, in hexadecimal.
    Lease,
    OneOf(&'static [&'static str]),
}

/// Milliseconds that a request may wait at most for its answer. A waiting request holds memory and a slot in a queue.
pub(crate) const MAX_TIMEOUT_MS: u64 = 60_000;
/// Milliseconds that a request may wait at most for a change, a lock or an election. Most proxies cut longer
/// ones, and a client can repeat the request.
pub const MAX_WAIT_MS: u64 = 600_000;
/// Keys in the reply of `/status` at most.
pub(crate) const MAX_STATUS_KEYS: u64 = 1000;

impl Param {
    /// Replaces the description, for a route on which the parameter means something more specific.
    pub(crate) const fn meaning(self, about: &'static str) -> Self {
        Self { about, ..self }
    }
}

impl ParamType {
    /// The smallest and the largest number. Times are in milliseconds.
    pub fn bounds(self) -> (u64, u64) {
        match self {
            ParamType::Number(least, most) | ParamType::Time(least, most) => (least, most),
            ParamType::TimeToLive | ParamType::TimeToLiveOrKeep => {
                (MIN_TTL_S.unsigned_abs() * 1000, MAX_TTL_S.unsigned_abs() * 1000)
            }
            ParamType::Text
            | ParamType::Flag
            | ParamType::Integer
            | ParamType::Lease
            | ParamType::OneOf(_) => (0, u64::MAX),
        }
    }
}

const fn param(name: &'static str, takes: ParamType, about: &'static str) -> Param {
    Param { name, takes, about }
}

const REVISIONS: ParamType = ParamType::Number(0, u64::MAX);

pub const ACK: Param = param(
    "ack",
    ParamType::OneOf(&["leader", "quorum", "all"]),
    "the nodes that must have the write on disk",
);
pub const AFTER: Param =
    param("after", REVISIONS, "the fencing token of a leader: the response waits for another one");
pub const ALL: Param = param("all", ParamType::Flag, "confirms that you mean all keys");
pub(crate) const AT: Param =
    param("at", ParamType::Text, "a revision, a time with its zone, or one such as `10m ago`");
pub(crate) const BEFORE: Param =
    param("before", ParamType::Number(1, u64::MAX), "only versions before this revision");
pub(crate) const BY: Param = param("by", ParamType::Integer, "the number to add, by default 1");
pub const CONSISTENCY: Param = param(
    "consistency",
    ParamType::OneOf(&["local", "linearizable", "stale", "strong", "eventual", "read_your_writes"]),
    "`linearizable`, the usual default, needs a quorum; `local` may be stale",
);
pub(crate) const CURSOR: Param =
    param("cursor", ParamType::Text, "continue where the previous response ended");
pub(crate) const DRY_RUN: Param =
    param("dry_run", ParamType::Flag, "only return the changes, which needs no permission to write");
pub const END: Param = param("end", ParamType::Text, "the first key after the range");
pub(crate) const CONTENT_HASH: Param =
    param("v", ParamType::Text, "the hash of the file, with which browsers may cache it");
pub const ENDPOINT: Param = param("endpoint", ParamType::Text, "the `--endpoint` of the suggested commands");
pub(crate) const EXCERPTS: Param =
    param("excerpts", ParamType::Flag, "only the beginning of each value, as text");
pub(crate) const EXCLUDE: Param = param("exclude", ParamType::Text, "a check to leave out");
pub const FORWARD: Param = param("forward", ParamType::Flag, "a follower sends the request to the leader");
pub(crate) const GROUP: Param = param(
    "group",
    ParamType::Flag,
    "with `prefix`, list three changes of each revision and count the others; `limit` then counts revisions",
);
pub(crate) const INITIAL: Param = param("initial", ParamType::Flag, "send the existing keys first");
pub(crate) const IS_PREFIX: Param =
    param("prefix", ParamType::Flag, "the changes of all keys that begin with the key, which may be empty");
pub(crate) const KEEP: Param = param("keep", ParamType::Text, "the name of the node whose data is kept");
pub const KEY: Param = param("key", ParamType::Text, "one key");
pub(crate) const KEYS_ONLY: Param = param("keys_only", ParamType::Flag, "leave out the values");
pub const LEARNER: Param = param("learner", ParamType::Flag, "the member does not vote");
pub const LEASE: Param = param("lease", ParamType::Lease, "the id of an existing lease to use");
pub const LIMIT: Param =
    param("limit", ParamType::Number(1, MAX_ROWS), "the maximum number of results, by default 100");
pub(crate) const MEMBERS: Param =
    param("members", ParamType::OneOf(&["self", "all"]), "the nodes whose events are sent");
pub(crate) const MIN_REVISION: Param =
    param("min_revision", REVISIONS, "wait until the node has reached this revision");
pub(crate) const ONLY: Param = param(
    "only",
    ParamType::Text,
    "the revision to undo, or `true` for those after `revision` up to `since`. Keys that now have another value are conflicts, also in a preview",
);
pub const PREFIX: Param = param("prefix", ParamType::Text, "all keys that begin with this text");
pub const PROBE: Param = param("probe", ParamType::Flag, "first test a commit and a linearizable read");
pub(crate) const RAW: Param = param(
    "raw",
    ParamType::Flag,
    "true stores all strings as plain text, and false as JSON. Both make a key of each field. Without it, stored objects and plain text keep their form",
);
pub const RECEIPT: Param = param("receipt", ParamType::Text, "the receipt that came with the backup");
pub const RECOVER: Param = param("recover", ParamType::Flag, "that node starts a new cluster with its data");
pub(crate) const REDIRECT: Param =
    param("redirect", ParamType::Flag, "a follower that would refuse the request redirects it to the leader");
pub(crate) const REPLACES: Param = param("replaces", ParamType::Text, "the member that the new one replaces");
pub const REVISION: Param =
    param("revision", ParamType::Number(1, u64::MAX), "read the data as of this revision");
pub(crate) const SERIALIZABLE: Param =
    param("serializable", ParamType::Text, "with `true`, the node only has to read its own data");
pub(crate) const SINCE: Param = param("since", REVISIONS, "only changes after this revision");
pub(crate) const SKIP_LEASED: Param =
    param("skip_leased", ParamType::Flag, "with `prefix`, leave out locks and other keys with a lease");
pub const START: Param = param("start", ParamType::Text, "the first key of the range");
pub(crate) const STATUS_LIMIT: Param =
    param("limit", ParamType::Number(0, MAX_STATUS_KEYS), "the maximum number of keys, by default 100");
pub const TIMEOUT: Param =
    param("timeout", ParamType::Time(1, MAX_TIMEOUT_MS), "how long the request may wait for its response");
pub(crate) const TO: Param = param("to", ParamType::Text, "the name of the next leader");
pub const TTL: Param =
    param("ttl", ParamType::TimeToLive, "how long the lease lives without a renewal, by default a minute");
pub(crate) const TTL_OR_KEEP: Param =
    param("ttl", ParamType::TimeToLiveOrKeep, "how long the key lives, or `keep` for the lease that it has");
pub const URL: Param = param("url", ParamType::Text, "the address of the member");
pub(crate) const VERBOSE: Param = param("verbose", ParamType::Text, "list the checks");
pub(crate) const VOTER: Param = param("voter", ParamType::Flag, "promote the learner to a voter");
pub(crate) const WAIT: Param =
    param("wait", ParamType::Time(0, MAX_WAIT_MS), "how long to wait for a change");
