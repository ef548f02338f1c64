//! Both ends of a log entry's life: [`Consensus::propose`] hands it to the engine, and [`StateMachine`] applies it
//! to the store once a majority has it on disk. The replies of the apply go back to the proposer.
//!
//! The database on disk is the snapshot. To build one, this module flushes the log, then writes the applied changes
//! to the database, and begins a read transaction. Nothing is copied until the snapshot is sent.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use prost::Message;
use tokio::sync::watch;

use bellwether_base::env::Workers;
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::proto::log::CommandBatch;
use bellwether_base::proto::log::command::Op;
use bellwether_base::types::LogId;
use bellwether_store::{AppliedState, ReceivedSnapshot, Reply, SnapshotImage, Store};
use bellwether_wal::Log;

use super::types::{
    EncodedBatch, PersistedSlot, RaftLogId, RaftMembership, RaftSnapshot, SnapshotMeta, StoredMembership,
    TypeConfig, decode_membership_bytes, encode_membership, from_raft_id, to_raft_id,
};
use super::{Consensus, ProposeError};

impl Consensus {
    /// Hands a batch to the engine, and waits until its entry is committed and applied. Returns the entry's id and
    /// the reply to each command. `persisted` fires when this node's own disk has the entry.
    pub async fn propose(
        &self,
        encoded: Bytes,
        persisted: Option<PersistedSlot>,
    ) -> Result<(LogId, Vec<Reply>), ProposeError> {
        let (responder, applied) = ProgressResponder::complete_only();
        let accepted = self.inner.raft.client_write_ff(EncodedBatch { encoded, persisted }, Some(responder));
        accepted.await.map_err(|fatal| ProposeError::Stopped(fatal.to_string()))?;

        match applied.await {
            Ok(Ok(response)) => Ok((from_raft_id(response.log_id), response.data)),
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
            // A discarded entry may have been committed by the next leader.
            Ok(Err(error)) => Err(ProposeError::Unknown(error.to_string())),
            Err(_) => Err(ProposeError::Unknown("the node stopped before it answered".to_owned())),
        }
    }
}

/// A snapshot for openraft: this node's own, which is not read yet, or one received from a leader.
pub enum SnapshotData {
    Image(Box<SnapshotImage>),
    Received(Box<ReceivedSnapshot>),
}

#[derive(Clone)]
pub struct StateMachine {
    store: Store,
    log: Log,
    /// The workers that apply long-running entries.
    workers: Workers,
    /// The newest format of log entries that this node reads.
    newest_format: u32,
    /// The last applied entry, for readers that wait.
    applied: Arc<watch::Sender<Option<LogId>>>,
}

impl StateMachine {
    pub fn new(store: Store, log: Log, workers: Workers, newest_format: u32) -> Self {
        let applied = watch::Sender::new(store.applied().last);
        Self { store, log, workers, newest_format, applied: Arc::new(applied) }
    }

    pub fn watch_applied(&self) -> watch::Receiver<Option<LogId>> {
        self.applied.subscribe()
    }

    /// Whether the entries that this node has taken, and that are not in the database yet, exceed the store's budget.
    pub fn is_over_budget(&self) -> bool {
        /// The engine reads so many entries ahead of the one that is being applied, whatever their size.
        const READ_AHEAD: u64 = 1024;
        let next = self.applied.borrow().map_or(0, |last| last.index + 1);
        self.store.is_over_budget(self.log.backlog_bytes(next..next + READ_AHEAD))
    }

    async fn apply_payload(
        &self,
        at: LogId,
        payload: EntryPayload<EncodedBatch, RaftMembership>,
        answering: bool,
    ) -> io::Result<Vec<Reply>> {
        match payload {
            EntryPayload::Blank => {
                self.log.write_committed_soon();
                self.store.apply_blank(at).map(|()| Vec::new())
            }
            EntryPayload::Normal(batch) => {
                let batch = CommandBatch::read(batch.encoded, self.newest_format)?;
                // Writing the committed mark for a tick or a renewal would double the writes of an idle node. The
                // next entry carries it.
                if !batch.only_keeps_time() {
                    self.log.write_committed_soon();
                }
                // A restart replays the log up to the committed mark. Without this flush, a crash could turn
                // authentication off again, or bring back a deleted user, until the node finds a leader.
                if batch.commands.iter().any(|command| matches!(command.op, Some(Op::ChangeUsers(_)))) {
                    self.log.flush().await?;
                }
                if !answering {
                    self.report_durable();
                    self.store.sweep_until_room_for(&batch).await?;
                }
                // In the simulation, workers also apply short entries, so that a follower may be the first
                // that has applied an entry.
                if !self.store.is_long(&batch) && self.workers.may_run_inline() {
                    return self.store.apply(at, &batch, answering);
                }
                // Heartbeats, votes and the log continue in the meantime. Later entries wait.
                let store = self.store.clone();
                let apply = move || store.apply(at, &batch, answering);
                self.workers.run("apply", apply).await?
            }
            EntryPayload::Membership(membership) => {
                self.log.write_committed_soon();
                let bytes = Bytes::from(encode_membership(&membership).encode_to_vec());
                self.store.apply_membership(at, bytes).map(|()| Vec::new())
            }
        }
    }

    /// Tells the store how far the log is on disk. Later changes must not reach the database.
    pub fn report_durable(&self) {
        if let Some(durable) = self.log.durable_id() {
            self.store.log_is_durable_upto(durable.index);
        }
    }

    /// Writes everything applied to disk: first the log, then the database.
    pub async fn flush(&self) -> io::Result<()> {
        self.log.flush().await?;
        self.report_durable();
        self.store.flush().await
    }

    /// Copies the image of another store without a network.
    fn copy(&self, mut image: SnapshotImage) -> io::Result<ReceivedSnapshot> {
        let mut writer = self.store.receive()?;
        while let Some(chunk) = image.next_chunk()? {
            writer.write(&chunk)?;
        }
        writer.finish()
    }

    /// This node's own snapshot, up to the last entry in the database. No data is read yet.
    fn current(&self) -> io::Result<RaftSnapshot> {
        let image = self.store.image()?;
        let meta = snapshot_meta(image.applied())?;
        Ok(RaftSnapshot { meta, snapshot: SnapshotData::Image(Box::new(image)) })
    }
}

fn stored_membership(state: &AppliedState) -> io::Result<StoredMembership> {
    match state.membership.at {
        None => Ok(StoredMembership::default()),
        Some(at) => {
            let membership = decode_membership_bytes(&state.membership.bytes)?;
            Ok(StoredMembership::new(Some(to_raft_id(at)), membership))
        }
    }
}

fn snapshot_meta(state: &AppliedState) -> io::Result<SnapshotMeta> {
    Ok(SnapshotMeta { last_log_id: state.last.map(to_raft_id), last_membership: stored_membership(state)? })
}

impl RaftSnapshotBuilder<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        self.flush().await?;
        self.current()
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, StoredMembership)> {
        let state = self.store.applied();
        Ok((state.last.map(to_raft_id), stored_membership(&state)?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        // This also happens before the apply, because truncated entries are no longer durable.
        self.report_durable();
        while let Some((entry, responder)) = entries.try_next().await? {
            let at = from_raft_id(entry.log_id);
            // A majority may have the entry before this node's own disk has it. If this node showed it and
            // then lost it in a crash, its local reads would go back in time.
            if !is_planted(Bug::ShownBeforeDurable) {
                self.log.until_durable(at.index).await?;
            }
            // A leader has waited before it proposed the entry.
            if responder.is_none() && self.store.is_over_budget(0) {
                self.report_durable();
                self.store.flush().await?;
            }
            let replies = self.apply_payload(at, entry.payload, responder.is_some()).await?;
            self.applied.send_replace(Some(at));
            if let Some(responder) = responder {
                responder.send(replies);
            }
        }
        self.report_durable();
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let received = match snapshot {
            SnapshotData::Received(received) => *received,
            // At a start, openraft offers this node's own database, which is already in place.
            SnapshotData::Image(image) if image.applied().last <= self.store.applied().last => return Ok(()),
            SnapshotData::Image(image) => self.copy(*image)?,
        };
        self.store.install(received).await?;
        self.applied.send_replace(self.store.applied().last);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        match self.store.durable().last {
            None => Ok(None),
            Some(_) => self.current().map(Some),
        }
    }
}

#[cfg(test)]
mod tests;
