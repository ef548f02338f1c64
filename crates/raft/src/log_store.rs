//! Implements openraft's storage trait with our log. This module only translates. `bellwether_wal` decides
//! when an entry is durable.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend};
use tokio::sync::mpsc;
use tokio::time::Instant;

use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::types::{LogId, MemberId};
use bellwether_wal::{Log, Vote};

use super::types::{
    PersistedSlot, RaftEntry, RaftLogId, RaftVote, TypeConfig, from_log_entry, from_raft_id, from_raft_vote,
    to_log_entry, to_raft_id, to_raft_vote,
};

/// Limit of payload in one message to a follower. It is well below the 4 MiB that gRPC receivers accept, and
/// a heartbeat does not wait long behind such a message.
const MAX_REPLICATION_BYTES: usize = 1024 * 1024;

#[derive(Clone)]
pub(crate) struct LogStore {
    log: Log,
    appended: mpsc::UnboundedSender<Appended>,
    vote_ms: Arc<AtomicU64>,
}

impl LogStore {
    /// Starts a task that tells the engine what is on disk. Call this function on the core's runtime.
    pub(crate) fn new(log: Log) -> Self {
        let (appended, mut done) = mpsc::unbounded_channel::<Appended>();
        tokio::spawn(async move {
            while let Some(append) = done.recv().await {
                append.report();
            }
        });
        Self { log, appended, vote_ms: Arc::default() }
    }

    /// The time that the disk took for the last vote, in milliseconds.
    pub(crate) fn vote_ms(&self) -> Arc<AtomicU64> {
        self.vote_ms.clone()
    }
}

/// An append that is on disk, or has failed. Waking a task from the log's own thread is a system call, so
/// that thread wakes only one task, which wakes all others.
struct Appended {
    result: io::Result<()>,
    persisted: Vec<(PersistedSlot, LogId)>,
    flushed: IOFlushed<TypeConfig>,
}

impl Appended {
    fn report(self) {
        if self.result.is_ok() {
            self.persisted.into_iter().for_each(|(slot, at)| slot.fire(at));
        }
        self.flushed.io_completed(self.result);
    }
}

/// Aligns the log with a database that arrived as a snapshot while the engine was not running, as the engine does
/// when it installs one itself. `last_applied` is the last entry in the database. Each step may be repeated after a
/// crash.
pub(super) async fn align_with_database(
    log: &Log,
    last_applied: Option<LogId>,
    me: MemberId,
) -> io::Result<()> {
    let is_purged = |id: &LogId| log.last_purged().is_some_and(|purged| purged.index >= id.index);
    let Some(last_applied) =
        last_applied.filter(|last_applied| !log.holds(*last_applied) && !is_purged(last_applied))
    else {
        return Ok(());
    };

    if log.vote().is_none_or(|vote| vote.term < last_applied.term) {
        // No entry may be newer than the vote. A node may always vote for itself in a term that it has not seen.
        log.save_vote(Vote { term: last_applied.term, voted_for: me.0, committed: false }).await?;
    }
    // The database's entry is committed, and this log lacks it. So each entry here is either in the database, or on
    // a branch that will never be committed.
    if log.last_id().is_some_and(|last| last.index >= last_applied.index || last.term > last_applied.term) {
        log.truncate_after(None).await?;
    }
    log.purge(last_applied).await?;
    log.flush().await
}

/// Converts any range to a half-open one.
fn bounds(range: &impl RangeBounds<u64>) -> std::ops::Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<RaftEntry>> {
        let entries = self.log.read(bounds(&range), usize::MAX)?;
        entries.into_iter().map(from_log_entry).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<RaftVote>> {
        Ok(self.log.vote().map(to_raft_vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<RaftEntry>> {
        let entries = self.log.read(start..end, MAX_REPLICATION_BYTES)?;
        assert!(entries.first().is_none_or(|first| first.id.index == start), "a purge waits for all readers");
        entries.into_iter().map(from_log_entry).collect()
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(LogState {
            last_purged_log_id: self.log.last_purged().map(to_raft_id),
            last_log_id: self.log.last_id().map(to_raft_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &RaftVote) -> io::Result<()> {
        if is_planted(Bug::VoteNotSaved) {
            return Ok(());
        }
        let last_term = self.log.vote().map_or(0, |last| last.term);
        debug_assert!(last_term <= vote.leader_id.term, "a vote must not go back from term {last_term}");

        let began = Instant::now();
        self.log.save_vote(from_raft_vote(vote)).await?;
        self.vote_ms.store(began.elapsed().as_millis() as u64, Ordering::Relaxed);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<RaftLogId>) -> io::Result<()> {
        self.log.save_committed(committed.map(from_raft_id))
    }

    async fn read_committed(&mut self) -> io::Result<Option<RaftLogId>> {
        Ok(self.log.committed().map(to_raft_id))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut persisted: Vec<(PersistedSlot, LogId)> = Vec::new();
        let mut translated = Vec::new();
        for mut entry in entries {
            if let EntryPayload::Normal(batch) = &mut entry.payload {
                let slot = batch.persisted.take();
                persisted.extend(slot.map(|slot| (slot, from_raft_id(entry.log_id))));
            }
            translated.push(to_log_entry(&entry));
        }
        let appended = self.appended.clone();
        let done = move |result| {
            // The runtime may be shutting down while a task still waits for the result.
            if let Err(unsent) = appended.send(Appended { result, persisted, flushed }) {
                unsent.0.report();
            }
        };
        self.log.append(translated, Box::new(done))
    }

    async fn truncate_after(&mut self, last: Option<RaftLogId>) -> io::Result<()> {
        if is_planted(Bug::TailNotTruncated) {
            return Ok(());
        }
        let kept = last.map(from_raft_id).or(self.log.last_purged()).map(|id| id.index);
        debug_assert!(
            self.log.committed().map(|id| id.index) <= kept,
            "committed entries are never truncated"
        );
        self.log.truncate_after(last.map(from_raft_id)).await
    }

    async fn purge(&mut self, upto: RaftLogId) -> io::Result<()> {
        self.log.purge(from_raft_id(upto)).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;
    use crate::testing::{PROMPT, storage_on};
    use bellwether_base::env::Workers;
    use bellwether_base::env::fake_disk::FakeDisk;
    use bellwether_wal::{Entry, EntryKind};

    const PURGED_UPTO: u64 = 4;
    const END: u64 = 10;

    fn id(index: u64) -> LogId {
        LogId { term: 1, index }
    }

    /// A log of `END` entries, of which the first ones are purged.
    async fn purged_log() -> Log {
        let (log, _) = storage_on(&FakeDisk::new(), &PROMPT);
        let entry = |index| Entry { id: id(index), kind: EntryKind::Blank, payload: Bytes::new() };
        log.append((0..END).map(entry).collect(), Box::new(drop)).expect("an append");
        log.flush().await.expect("a flush");
        log.purge(id(PURGED_UPTO)).await.expect("a purge");
        log
    }

    /// The indexes of the entries that the reader returns from `start` on.
    async fn sent_from(start: u64) -> Vec<u64> {
        let entries = LogStore::new(purged_log().await).limited_get_log_entries(start, END).await;
        entries.expect("an intact log").iter().map(|entry| entry.log_id.index).collect()
    }

    #[tokio::test]
    async fn the_log_keeps_only_entries_that_continue_the_database() {
        let (me, later) = (MemberId(7), |index| LogId { term: 2, index });
        // The database is behind the log, ahead of it, or on another branch that is shorter or longer.
        for (last_applied, last) in
            [(id(6), id(END - 1)), (id(20), id(20)), (later(6), later(6)), (later(20), later(20))]
        {
            let log = purged_log().await;
            let vote = Vote { term: 1, voted_for: 3, committed: true };
            log.save_vote(vote).await.expect("a vote");
            align_with_database(&log, Some(last_applied), me).await.expect("a healthy disk");

            assert_eq!(log.last_id(), Some(last), "database at {last_applied}");
            let own = Vote { term: 2, voted_for: me.0, committed: false };
            assert_eq!(
                log.vote(),
                Some(if last_applied.term == 1 { vote } else { own }),
                "database at {last_applied}"
            );
        }
    }

    #[tokio::test]
    async fn a_short_branch_of_a_later_term_gives_way_to_the_database() {
        let (log, last_applied) = (purged_log().await, LogId { term: 2, index: 20 });
        let vote = Vote { term: 3, voted_for: 3, committed: true };
        log.save_vote(vote).await.expect("a vote");
        let entry =
            Entry { id: LogId { term: 3, index: END }, kind: EntryKind::Blank, payload: Bytes::new() };
        log.append(vec![entry], Box::new(drop)).expect("an append");

        align_with_database(&log, Some(last_applied), MemberId(7)).await.expect("a healthy disk");
        assert_eq!((log.last_id(), log.vote()), (Some(last_applied), Some(vote)));
    }

    #[tokio::test]
    async fn a_database_within_the_purged_entries_changes_nothing() {
        for last_applied in [None, Some(id(PURGED_UPTO - 1)), Some(id(PURGED_UPTO))] {
            let log = purged_log().await;
            align_with_database(&log, last_applied, MemberId(7)).await.expect("a healthy disk");
            assert_eq!(
                (log.last_purged(), log.last_id(), log.vote()),
                (Some(id(PURGED_UPTO)), Some(id(END - 1)), None)
            );
        }
    }

    #[test]
    fn every_kind_of_bound_selects_the_same_entries() {
        assert_eq!(
            [bounds(&(3..6)), bounds(&(3..=5)), bounds(&(Bound::Excluded(2), Bound::Excluded(6)))],
            [3..6, 3..6, 3..6]
        );
        assert_eq!(bounds(&(..)), 0..u64::MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn the_vote_and_the_committed_mark_are_saved_and_the_vote_is_timed() {
        let workers = Workers::Tasks { delay: || Duration::from_millis(30) };
        let mut store = LogStore::new(storage_on(&FakeDisk::new(), &workers).0);
        let vote = Vote { term: 2, voted_for: 3, committed: false };
        store.save_vote(&to_raft_vote(vote)).await.expect("a vote");
        assert_eq!((store.log.vote(), store.vote_ms().load(Ordering::Relaxed)), (Some(vote), 30));

        let (mut store, mark) = (LogStore::new(purged_log().await), Some(to_raft_id(id(END - 1))));
        store.save_committed(mark).await.expect("a mark");
        assert_eq!(store.read_committed().await.expect("a mark"), mark);
    }

    #[tokio::test]
    async fn a_message_to_a_follower_has_a_mebibyte_of_entries() {
        let log = purged_log().await;
        let entry =
            |index| Entry { id: id(index), kind: EntryKind::Batch, payload: vec![0; 300 * 1024].into() };
        log.append((END..END + 8).map(entry).collect(), Box::new(drop)).expect("an append");
        let entries = LogStore::new(log).limited_get_log_entries(END, END + 8).await.expect("an intact log");
        assert_eq!(entries.len(), 3);
    }

    #[tokio::test]
    #[should_panic = "a purge waits for all readers"]
    async fn entries_after_purged_ones_are_not_sent_as_if_they_followed_directly() {
        sent_from(PURGED_UPTO).await;
    }

    #[tokio::test]
    async fn all_entries_after_a_purge_are_sent() {
        let held: Vec<u64> = (PURGED_UPTO + 1..END).collect();
        for purged in 0..=PURGED_UPTO {
            // The log itself returns the entries that it has.
            let read = purged_log().await.read(purged..END, usize::MAX).expect("an intact log");
            assert_eq!(read.iter().map(|entry| entry.id.index).collect::<Vec<_>>(), held);
        }
        assert_eq!(sent_from(PURGED_UPTO + 1).await, held);
        assert_eq!(sent_from(END).await, [0; 0]);
    }
}
