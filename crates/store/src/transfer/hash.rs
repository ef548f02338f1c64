//! The state hash. Two replicas have the same hash exactly if they hold the same state.
//!
//! The hash covers the rows that are not logically compacted, newest first. Each row names the one
//! that it replaced. So in this order a single pass knows which rows a compacted row has replaced.
//! The hash does not depend on how far a replica has flushed, or has removed compacted rows.
//!
//! There are two ways to compute the hash:
//!
//! - [`Store::state_hash`] hashes the state that is applied at this moment, in one go.
//! - A *mark* in the log selects the state right after the marked entry, which is the same on every
//!   replica. The worker ends a transaction there and publishes a view of the database at that point. A
//!   [`StateHasher`] reads that view in small steps, while the node continues its work.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use prost::Message;

use crate::Store;
use crate::database::{ResponsesRange, RowsRange, StoredRow, View, redb_error};
use crate::model::{AppliedMembership, AppliedState, HEAD_BYTES, Lease, ReadError, RowId};
use crate::state::{MarkedState, TailEntry};
use bellwether_base::types::{LogId, Revision};

pub type StateHash = [u8; 32];

/// The version of the hash. Only hashes of the same version can be compared. A program version must
/// raise this number if it adds a redb table, or encodes the same rows or memberships in another way.
pub const STATE_HASH_FORMAT: u32 = 3;

/// The most that one step of a [`StateHasher`] reads, in rows and in bytes: one or two milliseconds
/// of work.
const STEP_ROWS: usize = 1_000;
const STEP_BYTES: usize = 1024 * 1024;

/// A hash of the keys as they were at one revision. The hash is the same on all replicas, and a
/// compaction does not change it.
pub struct KeysHash {
    pub hash: StateHash,
    pub revision: Revision,
    /// The last compaction before that revision, or `None` if there was none.
    pub compacted: Option<Revision>,
}

impl Store {
    /// The hash of the whole state, without logically compacted rows. Reads every row.
    pub fn state_hash(&self) -> io::Result<(Option<LogId>, StateHash)> {
        let (mut pass, clock_ms, first_response, tail, view, applied) = {
            let state = self.inner.shared.state.read();
            let (compacted, swept) = (state.compacted, state.view.meta.sweep().reached);
            let pass = HashPass::new(state.visible, compacted, swept, &state.applied);
            let (clock_ms, first_response) = (state.leases.clock_ms(), state.responses.first());
            (pass, clock_ms, first_response, state.tail.entries(), state.view.clone(), state.applied.last)
        };
        // The leases of the database, and then the changes in the tail. The leases may be too many to
        // copy them under the lock.
        let mut leases = BTreeMap::from_iter(view.all_leases()?);
        for (id, lease) in tail.iter().flat_map(|entry| &entry.leases) {
            match lease {
                Some(lease) => drop(leases.insert(*id, *lease)),
                None => drop(leases.remove(id)),
            }
        }
        pass.leases(clock_ms, leases);
        for entry in view.responses_from(first_response)? {
            pass.response(entry.map_err(redb_error)?.1.value());
        }
        for (number, response) in tail.iter().flat_map(|entry| &entry.responses.added) {
            if *number >= first_response {
                pass.response(response);
            }
        }
        pass.rows_upto(Revision::MAX, &tail, &view)?;
        Ok((applied, pass.hasher.finalize().into()))
    }

    /// The hash of the keys and their history up to `at`, without leases and membership. Reads
    /// every row.
    pub fn hash_of_keys(&self, at: Option<Revision>) -> Result<KeysHash, ReadError> {
        let (mut pass, tail, view, upto, compacted) = {
            let state = self.inner.shared.state.read();
            let upto = state.readable(at)?;
            // Treats all history before `upto` as compacted, so that only the keys remain.
            let pass = HashPass::over_keys(upto, state.view.meta.sweep().reached);
            // At the compacted revision itself, the reply is the same as just before the
            // compaction.
            let compacted =
                if at == Some(state.compacted) { state.compacted_before } else { state.compacted };
            (pass, state.tail.entries(), state.view.clone(), upto, compacted)
        };
        pass.rows_upto(upto, &tail, &view)?;
        let compacted = Some(compacted).filter(|revision| *revision > 0);
        Ok(KeysHash { hash: pass.hasher.finalize().into(), revision: upto, compacted })
    }
}

impl MarkedState {
    pub fn hasher(self) -> io::Result<StateHasher> {
        let meta = &self.view.meta;
        let mut pass = HashPass::new(meta.revision, meta.compacted, meta.sweep().reached, &meta.applied());
        pass.leases(meta.lease_clock_ms, self.view.all_leases()?);
        let (responses, rows) = (self.view.responses_from(0)?, self.view.all_rows()?);
        Ok(StateHasher { pass, responses, rows, _view: self.view })
    }
}

/// Hashes a marked state in steps.
pub struct StateHasher {
    pass: HashPass,
    responses: ResponsesRange,
    rows: RowsRange,
    /// Dropped after `responses` and `rows`, which read from it.
    _view: Arc<View>,
}

impl StateHasher {
    /// Hashes the next responses and rows. Returns the hash once all of them are hashed.
    pub fn step(&mut self) -> io::Result<Option<StateHash>> {
        let mut bytes = 0;
        for _ in 0..STEP_ROWS {
            if let Some(entry) = self.responses.next() {
                self.pass.response(entry.map_err(redb_error)?.1.value());
                continue;
            }
            let Some(entry) = self.rows.next_back() else {
                return Ok(Some(self.pass.hasher.finalize().into()));
            };
            let (id, encoded) = entry.map_err(redb_error)?;
            bytes += self.pass.row(RowId::from_key(id.value()), encoded.value())?;
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(None)
    }
}

/// One pass over the rows, newest first.
struct HashPass {
    hasher: blake3::Hasher,
    compacted: Revision,
    /// Up to this row, the database has no more compacted rows.
    swept: RowId,
    /// Rows that a compacted row has replaced, and that the pass has not reached yet.
    replaced: BTreeSet<RowId>,
}

impl HashPass {
    fn new(revision: Revision, compacted: Revision, swept: RowId, applied: &AppliedState) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&revision.to_le_bytes());
        hasher.update(&compacted.to_le_bytes());
        let AppliedMembership { at, bytes } = &applied.membership;
        let at = at.unwrap_or_default();
        hasher.update(&at.term.to_le_bytes());
        hasher.update(&at.index.to_le_bytes());
        hasher.update(&(bytes.len() as u64).to_le_bytes());
        hasher.update(bytes);
        for alarm in applied.alarms.all() {
            hasher.update(&alarm.member.0.to_le_bytes());
            hasher.update(&(alarm.kind as i32).to_le_bytes());
        }
        if let Some(users) = applied.users.all() {
            hasher.update(&users.encode_to_vec());
        }
        Self { hasher, ..Self::over_keys(compacted, swept) }
    }

    fn over_keys(compacted: Revision, swept: RowId) -> Self {
        Self { hasher: blake3::Hasher::new(), compacted, swept, replaced: BTreeSet::new() }
    }

    fn leases(&mut self, clock_ms: u64, leases: impl IntoIterator<Item = (i64, Lease)>) {
        self.hasher.update(&clock_ms.to_le_bytes());
        for (id, lease) in leases {
            self.hasher.update(&id.to_le_bytes());
            self.hasher.update(&lease.ttl_s.to_le_bytes());
            self.hasher.update(&lease.deadline_ms.to_le_bytes());
        }
    }

    /// Adds a stored response. The hash format did not have to change for this, because a cluster with stored
    /// responses has no members that predate them.
    fn response(&mut self, stored: &[u8]) {
        self.hasher.update(&stored[..stored.len().min(HEAD_BYTES)]);
    }

    /// Hashes the rows of the tail and of the database, up to revision `upto`.
    fn rows_upto(&mut self, upto: Revision, tail: &[Arc<TailEntry>], view: &View) -> io::Result<()> {
        let mut encoded = Vec::new();
        for (id, row) in tail.iter().flat_map(|entry| &entry.rows).rev() {
            if id.revision <= upto {
                encoded.clear();
                row.as_ref().encode(&mut encoded);
                self.row(*id, &encoded)?;
            }
        }
        for entry in view.rows_between(RowId::default(), RowId::last_of(upto))?.rev() {
            let (id, encoded) = entry.map_err(redb_error)?;
            self.row(RowId::from_key(id.value()), encoded.value())?;
        }
        Ok(())
    }

    /// Hashes a row, which may be compressed. Returns the number of bytes processed.
    fn row(&mut self, id: RowId, row: &[u8]) -> io::Result<usize> {
        let (stored, stored_len) = (StoredRow::decode(row)?, row.len());
        if id.revision <= self.compacted {
            let row = stored.without_value();
            // Rows that a swept row replaced are already removed. To remember such rows would only
            // cost memory.
            if id > self.swept
                && let Some(previous) = row.previous
            {
                self.replaced.insert(previous);
            }
            if self.replaced.remove(&id) || row.is_tombstone() {
                return Ok(stored_len);
            }
        }

        let encoded = stored.expand()?;
        self.hasher.update(&id.revision.to_le_bytes());
        self.hasher.update(&id.sub.to_le_bytes());
        self.hasher.update(&(encoded.len() as u64).to_le_bytes());
        self.hasher.update(&encoded);
        Ok(encoded.len())
    }
}
