//! Compares this node's log with a member's at a few points.
//!
//! If all disks are rolled back to snapshots of running nodes, no boot gives that away. The older ones may then elect a
//! leader without the newest, and even use its terms again, so that other entries get the same ids. Raft takes equal
//! ids for equal entries, so a sample has checksums.

use std::time::Duration;

use bellwether_base::proto::peer::report::Overlap;
use bellwether_base::proto::peer::{LogSample, log_sample};
use bellwether_base::types::LogId;
use bellwether_wal::EntryKind;

use super::Guard;
use crate::membership::discovery::hello::{log_id, log_id_message};

/// A hello must get a response even if the disk is slow, so the checksum is left out after this time.
const READ_TIMEOUT: Duration = Duration::from_millis(100);

impl Guard {
    pub(super) async fn sample(&self) -> LogSample {
        let leader = self.log.vote().filter(|vote| vote.committed);
        LogSample {
            applied: self.sample_entry(self.store.applied().last).await,
            last: self.sample_entry(self.log.last_id()).await,
            leader: leader.map_or(0, |vote| vote.voted_for),
            leader_term: leader.map_or(0, |vote| vote.term),
        }
    }

    async fn sample_entry(&self, id: Option<LogId>) -> Option<log_sample::Entry> {
        let id = id?;
        Some(log_sample::Entry { id: Some(log_id_message(id)), checksum: self.checksum(id).await })
    }

    /// The relation of this node's log to that of the member which has sent the sample.
    pub(super) async fn compare(&self, sample: &LogSample) -> Overlap {
        let has_other_leader = self.log.vote().is_some_and(|vote| {
            vote.committed
                && sample.leader != 0
                && vote.term == sample.leader_term
                && vote.voted_for != sample.leader
        });
        if has_other_leader
            || self.has_conflicting_entry(sample.applied).await
            || self.has_conflicting_entry(sample.last).await
        {
            return Overlap::Contradicts;
        }

        // The store is read first, so the log has at least what it has, unless a snapshot is replacing both.
        let Some(theirs) = sample.applied.and_then(|entry| entry.id).map(log_id) else {
            return Overlap::SameHistory;
        };
        let applied = self.store.applied().last;
        let has_entry = self.log.holds(theirs);
        let fits_store = applied.is_some_and(|id| self.log.holds(id) || self.log.last_purged() == Some(id));
        let is_purged = self.log.last_purged().is_some_and(|purged| purged.index >= theirs.index);

        match applied.filter(|_| fits_store && !has_entry && !is_purged) {
            None => Overlap::SameHistory,
            Some(applied) if applied.index >= theirs.index => Overlap::Contradicts,
            Some(_) => Overlap::Lacks,
        }
    }

    /// Whether this node has an entry with the same id, and another payload.
    async fn has_conflicting_entry(&self, entry: Option<log_sample::Entry>) -> bool {
        let Some(log_sample::Entry { id: Some(id), checksum: Some(theirs) }) = entry else { return false };
        self.checksum(log_id(id)).await.is_some_and(|own| own != theirs)
    }

    async fn checksum(&self, id: LogId) -> Option<u32> {
        if !self.log.holds(id) {
            return None;
        }
        let log = self.log.clone();
        let reading = self.log_reads.run(move || log.read(id.index..id.index + 1, 0));
        let entries = tokio::time::timeout(READ_TIMEOUT, reading).await.ok()?.ok()?;
        // Each node encodes a membership by itself, and another version may do that in another way.
        let entry = entries.first().filter(|entry| entry.id == id && entry.kind != EntryKind::Membership);
        entry.map(|entry| crc32c::crc32c(&entry.payload))
    }
}
