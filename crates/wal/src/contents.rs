//! The contents of the log without the payloads: the entries' positions, the vote and the marks.
//!
//! Each kind of change has one function here. The function runs when the change is made, and again when recovery
//! reads the change from disk. So a restart finds the same contents as before.

use std::collections::VecDeque;
use std::io;

use super::format::{Checkpoint, Record};
use super::{EntryKind, Vote};
use bellwether_base::types::{LogId, LogIndex, Term};

/// The location of one entry: the number of its frame, counted since the log was opened, and the position in that
/// frame.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub term: Term,
    pub frame: u64,
    pub at: u32,
    pub payload_bytes: u32,
    pub kind: EntryKind,
}

#[derive(Debug, Default)]
pub(super) struct Contents {
    vote: Option<Vote>,
    purged: Option<LogId>,
    /// The committed entry. The log holds this entry or has held it, so the mark is never beyond
    /// the last entry.
    committed: Option<LogId>,
    /// The entry right before the slots. Usually the purged entry. The two differ only while recovery reads a log
    /// whose oldest segments are already removed.
    floor: Option<LogId>,
    /// The index of the first slot. The value has no meaning while `slots` is empty.
    first: LogIndex,
    /// Consecutive entries, ascending in term and in frame.
    slots: VecDeque<Slot>,
}

impl Contents {
    /// The contents at the beginning of the oldest segment, which starts with `checkpoint`.
    pub(crate) fn from_checkpoint(checkpoint: &Checkpoint) -> Self {
        let Checkpoint { vote, purged, committed, last } = *checkpoint;
        Self { vote, purged, committed, floor: last, ..Self::default() }
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint { vote: self.vote, purged: self.purged, committed: self.committed, last: self.last_id() }
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.vote
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(crate) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    pub(crate) fn last_id(&self) -> Option<LogId> {
        let slot = self.slots.back();
        slot.map(|slot| LogId { term: slot.term, index: self.end() - 1 }).or(self.floor)
    }

    /// The index of the first entry that the log holds.
    pub(crate) fn first(&self) -> LogIndex {
        self.first
    }

    /// The index after the last entry that the log holds.
    pub(crate) fn end(&self) -> LogIndex {
        self.first + self.slots.len() as u64
    }

    pub(crate) fn slot(&self, index: LogIndex) -> Option<&Slot> {
        self.slots.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    /// The last entry whose frame comes before `frame`.
    pub(crate) fn last_before_frame(&self, frame: u64) -> Option<LogId> {
        if self.slots.back().is_some_and(|slot| slot.frame < frame) {
            return self.last_id();
        }
        let count = self.slots.partition_point(|slot| slot.frame < frame);
        let Some(position) = count.checked_sub(1) else { return self.floor };
        Some(LogId { term: self.slots[position].term, index: self.first + position as u64 })
    }

    /// The oldest frame that still holds an entry.
    pub(crate) fn first_frame(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.frame)
    }

    pub(crate) fn set_vote(&mut self, vote: Vote) {
        self.vote = Some(vote);
    }

    /// Returns false and changes nothing if the log does not hold `committed`. An entry of another
    /// term at the same index may never have been committed.
    pub(crate) fn set_committed(&mut self, committed: Option<LogId>) -> bool {
        let held = committed.is_none_or(|id| match self.slot(id.index) {
            Some(slot) => slot.term == id.term,
            None => self.floor.is_some_and(|floor| id.index <= floor.index),
        });
        if held {
            self.committed = committed;
        }
        held
    }

    /// Fails unless the ids follow the last entry and one another. In an empty log without purged
    /// entries, the first id may have any index.
    pub(crate) fn check_consecutive(&self, ids: impl Iterator<Item = LogId>) -> io::Result<()> {
        let mut last = self.last_id();
        for id in ids {
            if let Some(last) = last
                && (id.index != last.index + 1 || id.term < last.term)
            {
                return Err(invalid(format!("entry {id} does not follow {last}")));
            }
            last = Some(id);
        }
        Ok(())
    }

    /// Adds an entry. The caller has checked that the entry follows the last one.
    pub(crate) fn push(&mut self, id: LogId, slot: Slot) {
        debug_assert!(self.slots.is_empty() || id.index == self.end(), "entry {id} leaves a gap in the log");
        debug_assert!(
            self.slots.back().is_none_or(|last| last.frame <= slot.frame),
            "frames follow the entries"
        );
        if self.slots.is_empty() {
            self.first = id.index;
        }
        self.slots.push_back(slot);
    }

    /// Removes the entries after `last`. Fails if `last` is before the last purged entry.
    pub(crate) fn truncate(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.or(self.purged);
        if last.map(|id| id.index) < self.purged.map(|id| id.index) {
            return Err(invalid(format!("cannot truncate to {last:?}: purged up to {:?}", self.purged)));
        }
        let end = last.map_or(0, |id| id.index + 1);
        self.slots.truncate(end.saturating_sub(self.first) as usize);
        if self.slots.is_empty() && end <= self.floor.map_or(0, |id| id.index) {
            self.floor = last;
        }
        self.committed = self.committed.min(self.last_id());
        debug_assert!(self.slots.is_empty() || self.end() <= end, "entries after {last:?} remain");
        Ok(())
    }

    pub(crate) fn purge(&mut self, upto: LogId) {
        if self.purged.is_some_and(|purged| upto.index <= purged.index) {
            return;
        }
        self.purged = Some(upto);
        let gone = (upto.index + 1).saturating_sub(self.first).min(self.slots.len() as u64);
        self.slots.drain(..gone as usize);
        self.first += gone;
        // During recovery, the floor can be an entry of an older term at the same index, which the purge replaces.
        if self.floor.is_none_or(|floor| floor.index <= upto.index) {
            self.floor = Some(upto);
        }
    }

    /// Applies a record that recovery has read from the given frame.
    pub(crate) fn replay(&mut self, record: Record, frame: u64) -> io::Result<()> {
        match record {
            Record::Entry { id, kind, at, payload_bytes } => {
                self.check_consecutive(std::iter::once(id))?;
                self.push(id, Slot { term: id.term, frame, at, payload_bytes, kind });
            }
            Record::Vote(vote) => self.set_vote(vote),
            Record::Truncate(last) => self.truncate(last)?,
            Record::Purge(upto) => self.purge(upto),
            Record::Committed(committed) => {
                self.set_committed(committed);
            }
            Record::Checkpoint(checkpoint) if checkpoint.last != self.last_id() => {
                return Err(invalid(format!(
                    "the log should end at {:?} here and ends at {:?}",
                    checkpoint.last,
                    self.last_id()
                )));
            }
            Record::Checkpoint(_) => {}
        }
        Ok(())
    }

    /// The first and the last index of entries that are neither held nor purged. Called after the
    /// whole log was read.
    pub(crate) fn missing(&self) -> Option<(LogIndex, LogIndex)> {
        let needed = self.purged.map_or(0, |id| id.index + 1);
        let floor = self.floor.filter(|floor| floor.index >= needed)?;
        Some((needed, floor.index))
    }
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}
