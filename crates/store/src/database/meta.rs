//! The meta record: the applied index, the revision and the other state that the rows of the database correspond to.

use std::io;

use bytes::Bytes;
use prost::Message;
use rand::Rng as _;

use super::compression::{self, RowBytes};
use super::sweep_progress::Sweep;
use crate::model::{Alarms, AppliedMembership, AppliedState, RowId, StoredAlarm, Users, author};
use bellwether_base::env::random::rng;
use bellwether_base::error::invalid;
use bellwether_base::proto::log;
use bellwether_base::types::{LogId, Revision};

/// The formats of the encoded rows and of the record beside them. The first is read, and then upgraded to the second.
const FORMAT_WITHOUT_LEASES: u32 = 1;
pub(super) const FORMAT: u32 = 2;
const FORMAT_WITH_COMPRESSION: u32 = 3;
const FORMAT_WITH_AUTHORS: u32 = 4;

/// Describes the state that the rows belong to. This record is also the header of a snapshot.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Meta {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(message, optional, tag = "2")]
    applied: Option<StoredLogId>,
    #[prost(message, optional, tag = "3")]
    membership_at: Option<StoredLogId>,
    #[prost(bytes = "bytes", tag = "4")]
    membership: Bytes,
    #[prost(uint64, tag = "5")]
    pub revision: Revision,
    /// The logical compaction: reads below this revision are refused.
    #[prost(uint64, tag = "6")]
    pub compacted: Revision,
    /// The progress of the physical compaction: [`Sweep::reached`].
    #[prost(uint64, tag = "7")]
    swept_revision: Revision,
    #[prost(uint32, tag = "8")]
    swept_sub: u32,
    #[prost(uint64, tag = "9")]
    pub lease_clock_ms: u64,
    /// A random number that identifies the database. Other files about its rows, such as a checkpoint,
    /// name this number. 0 in a snapshot, and in a database that an older version wrote.
    #[prost(uint64, tag = "10")]
    pub generation: u64,
    /// [`Sweep::began`]
    #[prost(uint64, tag = "11")]
    sweep_began_revision: Revision,
    #[prost(uint32, tag = "12")]
    sweep_began_sub: u32,
    /// [`Sweep::goal`]
    #[prost(uint64, tag = "13")]
    sweep_goal: Revision,
    #[prost(message, repeated, tag = "14")]
    alarms: Vec<StoredAlarm>,
    #[prost(bool, tag = "15")]
    was_compacted: bool,
    #[prost(message, optional, tag = "16")]
    users: Option<log::Users>,
    /// [`RowBytes::canonical`] of all rows.
    #[prost(uint64, tag = "17")]
    pub row_bytes: u64,
    #[prost(uint32, tag = "18")]
    pub newest_entry_format: u32,
    /// Whether the redb table `times` is complete. Older versions do not fill it, and drop this field.
    #[prost(bool, tag = "19")]
    pub has_times: bool,
    /// In a snapshot, the times of the revisions. A database has them in `times`.
    #[prost(sint64, repeated, tag = "20")]
    pub packed_times: Vec<i64>,
    /// Whether this state came as a snapshot, and no entry was applied since. Only then may the log lack it.
    #[prost(bool, tag = "21")]
    pub is_received: bool,
    /// [`RowBytes::saved`] of all rows.
    #[prost(uint64, tag = "22")]
    pub saved_bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct StoredLogId {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

impl Meta {
    pub(crate) fn new(
        applied: &AppliedState,
        revision: Revision,
        compacted: Revision,
        sweep: Sweep,
        lease_clock_ms: u64,
    ) -> Self {
        let stored = |id: LogId| StoredLogId { term: id.term, index: id.index };
        let mut meta = Self {
            format: match applied.format {
                entry_format if author::is_recorded(entry_format) => FORMAT_WITH_AUTHORS,
                entry_format if compression::is_allowed(entry_format) => FORMAT_WITH_COMPRESSION,
                _ => FORMAT,
            },
            applied: applied.last.map(stored),
            membership_at: applied.membership.at.map(stored),
            membership: applied.membership.bytes.clone(),
            alarms: applied.alarms.store(),
            users: applied.users.all().cloned(),
            was_compacted: applied.was_compacted,
            newest_entry_format: applied.format,
            has_times: true,
            revision,
            compacted,
            lease_clock_ms,
            ..Self::default()
        };
        meta.set_sweep(sweep);
        meta
    }

    /// This record for the database with that generation, or for no database if `generation` is 0.
    pub(crate) fn in_database(self, generation: u64) -> Self {
        Self { generation, ..self }
    }

    /// This record for a new database, with a new generation.
    pub(crate) fn in_new_database(self) -> Self {
        self.in_database(rng().next_u64().max(1))
    }

    pub(crate) fn applied(&self) -> AppliedState {
        let log_id = |id: StoredLogId| LogId { term: id.term, index: id.index };
        let membership =
            AppliedMembership { at: self.membership_at.map(log_id), bytes: self.membership.clone() };
        let alarms = Alarms::load(&self.alarms);
        let users = self.users.clone().map_or_else(Users::default, Users::of);
        let was_compacted = self.was_compacted || self.compacted > 0;
        let (last, format) = (self.applied.map(log_id), self.newest_entry_format);
        AppliedState { last, membership, alarms, users, was_compacted, format }
    }

    pub(crate) fn sweep(&self) -> Sweep {
        Sweep {
            began: RowId { revision: self.sweep_began_revision, sub: self.sweep_began_sub },
            reached: RowId { revision: self.swept_revision, sub: self.swept_sub },
            goal: self.sweep_goal,
        }
    }

    pub(crate) fn set_sweep(&mut self, Sweep { began, reached, goal }: Sweep) {
        self.sweep_began_revision = began.revision;
        self.sweep_began_sub = began.sub;
        self.swept_revision = reached.revision;
        self.swept_sub = reached.sub;
        self.sweep_goal = goal;
    }

    /// Whether the database may have compressed rows.
    pub(crate) fn compresses(&self) -> bool {
        self.format >= FORMAT_WITH_COMPRESSION
    }

    pub(crate) fn set_rows(&mut self, rows: RowBytes) {
        self.row_bytes = 0;
        self.saved_bytes = 0;
        self.add_rows(rows);
    }

    pub(crate) fn add_rows(&mut self, rows: RowBytes) {
        assert!(rows.saved == 0 || self.compresses(), "an older version would misread compressed rows");
        self.row_bytes += rows.canonical;
        self.saved_bytes += rows.saved;
    }

    pub(crate) fn remove_rows(&mut self, rows: RowBytes) {
        self.row_bytes = self.row_bytes.saturating_sub(rows.canonical);
        self.saved_bytes = self.saved_bytes.saturating_sub(rows.saved);
    }

    /// The size of the rows as the file has them.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.row_bytes.saturating_sub(self.saved_bytes)
    }

    /// Whether the sweep has rows left to scan.
    pub(crate) fn needs_sweep(&self) -> bool {
        self.sweep().is_behind(self.compacted)
    }

    /// Decodes the record. Fails if a newer version wrote it.
    pub(crate) fn read(bytes: &[u8]) -> io::Result<Self> {
        let meta = Self::decode(bytes).map_err(invalid)?;
        if !(FORMAT_WITHOUT_LEASES..=FORMAT_WITH_AUTHORS).contains(&meta.format) {
            let found = meta.format;
            let why = format!(
                "the state has format {found}, this version reads {FORMAT_WITH_AUTHORS}: use the version that wrote it"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        Ok(meta)
    }
}
