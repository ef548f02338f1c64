//! Predicts the disk space that a deletion takes: one tombstone for each key, until a compaction removes it.

use std::io;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::Store;
use crate::database::tombstones;
use crate::model::KeyRange;
use bellwether_base::free_space;
use bellwether_base::proto::log::{Command, CommandBatch, Delete, Txn, command::Op, txn_op};

/// The keys that are measured under one lock, which takes some tens of microseconds.
const KEYS_PER_STEP: usize = if cfg!(test) { 3 } else { 1024 };

/// Keys that an operation may delete.
pub enum Deletion {
    Range(KeyRange),
    Lease(i64),
}

impl Deletion {
    /// Both branches of a transaction count, because only apply chooses one.
    pub fn all_of(commands: &[Command]) -> Vec<Self> {
        commands.iter().filter_map(|command| command.op.as_ref()).flat_map(Self::in_op).collect()
    }

    fn in_op(op: &Op) -> Vec<Self> {
        match op {
            Op::Delete(delete) => vec![Self::of(delete)],
            Op::Txn(txn) => Self::in_txn(txn),
            Op::LeaseRevoke(revoke) => vec![Self::Lease(revoke.id)],
            Op::LeaseExpire(expire) => expire.ids.iter().copied().map(Self::Lease).collect(),
            _ => Vec::new(),
        }
    }

    fn of(delete: &Delete) -> Self {
        Self::Range(KeyRange::of_request(&delete.key, &delete.range_end))
    }

    fn in_txn(txn: &Txn) -> Vec<Self> {
        let mut all = Vec::new();
        for operation in txn.success.iter().chain(&txn.failure) {
            match &operation.op {
                Some(txn_op::Op::Delete(delete)) => all.push(Self::of(delete)),
                Some(txn_op::Op::Txn(nested)) => all.append(&mut Self::in_txn(nested)),
                Some(txn_op::Op::Put(_) | txn_op::Op::Range(_)) | None => {}
            }
        }
        all
    }
}

/// The cost of the first keys, and the last of them if more may follow.
fn step<'a>(keys: impl Iterator<Item = &'a [u8]>, author_bytes: u64) -> (u64, Option<&'a [u8]>) {
    let (mut bytes, mut last) = (0, None);
    for (number, key) in (1..=KEYS_PER_STEP).zip(keys) {
        bytes += tombstones::cost_with_author(key, author_bytes);
        last = (number == KEYS_PER_STEP).then_some(key);
    }
    (bytes, last)
}

impl Store {
    /// No deletion can take more space than this.
    pub fn max_tombstone_bytes(&self) -> u64 {
        let stats = self.stats();
        let author_bytes = self.inner.shared.state.read().applied.max_author_bytes();
        2 * (stats.row_bytes + stats.keys * (tombstones::OVERHEAD_BYTES + author_bytes))
    }

    /// The space of the tombstones that no compaction has removed yet.
    pub fn stored_tombstone_bytes(&self) -> u64 {
        self.inner.shared.state.read().index.tombstone_bytes()
    }

    /// The space that this deletion would take now. The count ends early once it has passed `limit`.
    pub async fn tombstone_bytes(&self, deletion: &Deletion, limit: u64) -> u64 {
        let (mut total, mut after) = (0, None);
        loop {
            let (bytes, last) = self.measure_keys(deletion, after.as_ref());
            total += bytes;
            if last.is_none() || total > limit {
                return total;
            }
            after = last;
            tokio::task::yield_now().await;
        }
    }

    /// Goes on with the sweep for as long as the disk is too full for this batch. The leader has admitted the batch
    /// after its own sweep, whereas a member that catches up applies one batch right after the other.
    pub async fn sweep_until_room_for(&self, batch: &CommandBatch) -> io::Result<()> {
        let shared = &self.inner.shared;
        let progress = || {
            let state = shared.state.read();
            (state.tail.is_empty(), state.view.meta.sweep().reached, state.compacted)
        };
        let Some(mut free) = self.is_sweeping().then(|| shared.disk.free_bytes()).flatten() else {
            return Ok(());
        };
        let needed = |bytes: u64| free_space::SWEEP_BYTES + 2 * (bytes + self.stats().tail_bytes);
        if free >= needed(self.max_tombstone_bytes()) {
            return Ok(());
        }

        let mut bytes = 0;
        for deletion in Deletion::all_of(&batch.commands) {
            bytes += self.tombstone_bytes(&deletion, free).await;
        }
        while free < needed(bytes) {
            let before = progress();
            self.flush().await?;
            // The sweep has ended, or a reader holds it back. A checkpoint does that too, but each flush advances it.
            if progress() == before && !shared.checkpointing.load(Ordering::Acquire) {
                break;
            }
            free = shared.disk.free_bytes().unwrap_or(u64::MAX);
        }
        Ok(())
    }

    fn measure_keys(&self, deletion: &Deletion, after: Option<&Bytes>) -> (u64, Option<Bytes>) {
        let state = self.inner.shared.state.read();
        let author_bytes = state.applied.max_author_bytes();
        let owned = |(bytes, last): (u64, Option<&[u8]>)| (bytes, last.map(Bytes::copy_from_slice));
        match deletion {
            Deletion::Lease(id) => {
                owned(step(state.leases.keys_after(*id, after).map(|key| &key[..]), author_bytes))
            }
            Deletion::Range(range) => {
                let (first, end) = range.clone().into_request();
                let next = after.map_or(first, |key| [key, &[0][..]].concat().into());
                owned(step(state.index.live_keys(&KeyRange::of_request(&next, &end)), author_bytes))
            }
        }
    }
}
