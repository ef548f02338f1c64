//! Applies each log [`entry`]: its [`commands`] get their revisions, and become rows in the index and the tail.
//! Leases are granted and end there, too.
//!
//! Apply is deterministic: the result depends only on the state and the entry. So all replicas that
//! applied the same entries have the same rows. Apply uses no local clock and no random numbers, and
//! nothing that depends on how far this replica has flushed or removed compacted rows.
//!
//! One command may change a million keys. Such a command is applied in small pieces, and readers
//! can read between two pieces. Readers read at the `visible` revision, so they see all rows of an
//! entry or none. [`Store::is_long`](crate::Store::is_long) predicts that an entry will be slow, and the caller then
//! applies that entry on a worker.

mod authorize;
mod commands;
mod entry;
pub(crate) mod idempotency;
mod txn;
