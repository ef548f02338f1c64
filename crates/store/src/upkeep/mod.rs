//! The background work on the database, whose only writer is the [`worker`].
//!
//! The worker flushes the tail when the [`timer`] says so, but never an entry that the log does not have on disk. It
//! also removes compacted rows ([`sweep`]), and returns their space ([`defragment`], [`reclaim`]). A [`scrub`] verifies
//! the pages that no request reads. [`budget`] and [`deletions`] tell callers when memory or disk space runs short.

mod budget;
pub(crate) mod defragment;
mod deletions;
mod inject_corruption;
mod jobs;
mod reclaim;
mod scrub;
mod sweep;
pub(crate) mod timer;
pub(crate) mod worker;

pub use deletions::Deletion;
pub(crate) use jobs::Job;
pub use scrub::Scrub;
pub(crate) use worker::FLUSH_EARLY_BYTES;
