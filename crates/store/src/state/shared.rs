//! The state under the lock ([`StoreState`]), and what is shared beside it ([`SharedStore`]).

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;

use super::leases::Leases;
use super::marks::Marks;
use super::pins::Pins;
use super::responses::ResponseCache;
use super::schedule::Schedule;
use super::tail::{Tail, TailEntry};
use super::times::Times;
use crate::database::{CorruptionFlag, Meta, ReadAhead, View};
use crate::index::KeyIndex;
use crate::model::{AppliedState, KeyValue, ReadError, RowId};
use bellwether_base::env::{Disk, fenced_disk};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::{LogId, LogIndex, Revision};

/// A tail of this size, in bytes, is worth a flush. Startup replays it within milliseconds.
const FLUSH_SOON_BYTES: u64 = 256 * 1024;

pub(crate) struct StoreState {
    pub index: KeyIndex,
    pub leases: Leases,
    /// The responses to commands with idempotency keys.
    pub responses: ResponseCache,
    pub times: Times,
    pub tail: Tail,
    /// The database as of the last flush. The tail begins exactly where this view ends.
    pub view: Arc<View>,
    pub applied: AppliedState,
    /// The newest revision, including changes of the entry that is being applied.
    pub revision: Revision,
    /// The revision after the last whole entry, and the newest that readers may see. Apply lets
    /// readers in between two changes of an entry, when the index may already have rows of that
    /// entry.
    pub visible: Revision,
    pub compacted: Revision,
    /// The value of `compacted` before the last compaction. After a restart the old value is unknown,
    /// and this field equals `compacted`.
    pub compacted_before: Revision,
    /// Whether the replies of the current entry are needed. If not, apply skips the reads that only
    /// fill replies. The changes never depend on this field.
    pub needs_replies: bool,
    /// The number of rows that were read to load this state.
    pub rows_read: u64,
}

impl StoreState {
    /// Whether the newest versions of all keys are those at this revision.
    pub(crate) fn is_exactly(&self, at: Revision) -> bool {
        self.revision == at
    }

    /// Resolves the revision that a reader asks for. Fails if that revision cannot be
    /// read.
    pub(crate) fn readable(&self, at: Option<Revision>) -> Result<Revision, ReadError> {
        self.check_readable(at, self.visible)?;
        Ok(at.unwrap_or(self.visible))
    }

    /// Fails if `at` cannot be read while the newest revision is `current`.
    pub(crate) fn check_readable(&self, at: Option<Revision>, current: Revision) -> Result<(), ReadError> {
        match at {
            Some(at) if at > current => Err(ReadError::Future { current }),
            Some(at) if at < self.compacted => Err(ReadError::Compacted { oldest: self.compacted }),
            _ => Ok(()),
        }
    }

    /// Whether the tail is long, or has an entry that takes effect with its flush: a comparison, a compaction, or a new
    /// format, on which older versions must not start.
    pub(crate) fn needs_flush_soon(&self) -> bool {
        let meta = &self.view.meta;
        self.tail.bytes() >= FLUSH_SOON_BYTES
            || self.tail.has_mark()
            || self.compacted > meta.compacted
            || self.applied.format > meta.newest_entry_format
    }

    /// Reads a row that the index names.
    pub(crate) fn key_value(&self, id: RowId) -> io::Result<KeyValue> {
        read_row(&self.tail, &self.view, id)
    }

    /// Fails if a log entry comes out of order or for the second time.
    pub(crate) fn check_order(&self, at: LogId) -> io::Result<()> {
        match self.applied.last {
            Some(last) if at.index <= last.index => {
                Err(io::Error::other(format!("entry {at} is applied out of order, after entry {last}")))
            }
            _ => Ok(()),
        }
    }

    /// Ends a log entry. Readers see its changes from now on.
    pub(crate) fn end_entry(&mut self, at: LogId) {
        debug_assert!(self.visible <= self.revision, "entry {at} has taken the revision back");
        debug_assert!(self.compacted <= self.revision, "entry {at} has compacted the future");
        self.applied.last = Some(at);
        self.visible = self.revision;
        self.tail.end_entry(TailEntry {
            applied: self.applied.clone(),
            revision: self.revision,
            compacted: self.compacted,
            lease_clock_ms: self.leases.clock_ms(),
            leases: self.leases.take_changes(),
            responses: self.responses.take_changes(),
            times: self.times.take_changes(),
            ..TailEntry::default()
        });
    }
}

/// Reads a row that is either in the tail or in the database.
pub(crate) fn read_row(tail: &Tail, view: &View, id: RowId) -> io::Result<KeyValue> {
    match tail.get(id) {
        Some(row) => Ok(row.to_key_value(id)),
        None => view.key_value(id),
    }
}

pub(crate) struct SharedStore {
    pub state: RwLock<StoreState>,
    pub disk: Arc<dyn Disk>,
    pub metrics: Arc<Metrics>,
    /// The first fatal error of this store. After an error, nothing is applied or flushed any more:
    /// a database that missed one write must not get the next one.
    failed: OnceLock<(io::ErrorKind, String)>,
    pub corruption: CorruptionFlag,
    /// The log's durable index plus one, or 0 if nothing is durable.
    pub log_durable_end: AtomicU64,
    pub schedule: Schedule,
    /// [`Tail::backlog_bytes`]. Writers check the size before each write, and need no lock for that.
    pub tail_bytes: AtomicU64,
    pub tail_budget: AtomicU64,
    pub read_ahead: Arc<ReadAhead>,
    /// True while the index exceeds its budget, so that the sweep is more urgent than new writes.
    pub is_short_of_memory: AtomicBool,
    /// True if an early flush was requested because the tail is long.
    pub early: AtomicBool,
    /// True while a checkpoint is being written.
    pub checkpointing: AtomicBool,
    /// True while a smaller file is being written.
    pub rebuilding: AtomicBool,
    pub marks: Marks,
    pub pins: Pins,
    /// The number of snapshots that have replaced the state.
    pub installs: AtomicU64,
    /// The revision of the users while authentication is on, or 0 while it is off. Every request
    /// checks this field first, and needs no lock for that.
    pub auth_revision: AtomicU64,
}

impl SharedStore {
    pub(crate) fn new(
        state: StoreState,
        disk: Arc<dyn Disk>,
        corruption: CorruptionFlag,
        metrics: Arc<Metrics>,
    ) -> Self {
        Self {
            auth_revision: AtomicU64::new(state.applied.users.auth_revision()),
            state: RwLock::new(state),
            disk,
            metrics,
            failed: OnceLock::new(),
            corruption,
            log_durable_end: AtomicU64::new(0),
            schedule: Schedule::default(),
            tail_bytes: AtomicU64::new(0),
            tail_budget: AtomicU64::new(u64::MAX),
            read_ahead: Arc::default(),
            is_short_of_memory: AtomicBool::new(false),
            early: AtomicBool::new(false),
            checkpointing: AtomicBool::new(false),
            rebuilding: AtomicBool::new(false),
            marks: Marks::default(),
            pins: Pins::default(),
            installs: AtomicU64::new(0),
        }
    }

    pub(crate) fn check(&self) -> io::Result<()> {
        match self.failed.get() {
            None => Ok(()),
            Some((kind, why)) => Err(io::Error::new(*kind, why.clone())),
        }
    }

    /// Remembers a fatal error and returns it. Only the first error is kept.
    pub(crate) fn fail(&self, error: io::Error) -> io::Error {
        let is_first = self.failed.set((error.kind(), format!("the store failed: {error}"))).is_ok();
        if is_first && error.kind() != fenced_disk::CLOSED {
            tracing::error!(%error, "the store failed and accepts no more entries");
        }
        self.check().err().unwrap_or(error)
    }

    /// The last log entry that the database may hold.
    pub(crate) fn log_durable(&self) -> Option<LogIndex> {
        self.log_durable_end.load(Ordering::Acquire).checked_sub(1)
    }

    /// How far a sweep may go now, or `None` if there is nothing to sweep.
    pub(crate) fn sweep_goal(&self, meta: &Meta) -> Option<Revision> {
        if !meta.needs_sweep() {
            return None;
        }
        let goal = self.pins.allow(meta.compacted);
        meta.sweep().is_behind(goal).then_some(goal)
    }
}
