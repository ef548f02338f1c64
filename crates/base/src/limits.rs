//! The limits that commands check before they send a request. `bellwether_api::limits` has all others.

/// The longest key in bytes, after percent-decoding. The limit allows keys that look like paths, and keeps an
/// index of a million keys in memory.
pub const MAX_KEY_BYTES: usize = 4096;
/// The largest value in bytes. A log entry with such a value must fit into one peer message (4 MiB), with
/// room for other writes.
pub const MAX_VALUE_BYTES: usize = 1 << 20;
/// Limit of a transaction's operations that may be long: reads, deletions of prefixes and comparisons of values. It is
/// also etcd's limit for all operations.
pub const MAX_TXN_OPS: usize = 128;
/// Rows in a reply at most.
pub const MAX_ROWS: u64 = 10_000;
/// The keys that one release writes or deletes, so that all of 5,000 keys can get other names. It is also the limit of
/// the conditions, puts and deletions of `/v1/txn`.
pub const MAX_RELEASE_KEYS: usize = 10_000;
/// The bytes of those keys, with their old and new values. The old ones count so that the undo fits, too. The events
/// of one revision then also stay below the 4 MiB that gRPC's clients accept by default.
pub const MAX_RELEASE_BYTES: usize = 3 << 20;
