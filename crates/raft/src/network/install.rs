//! Receives the leader's snapshot. The engine learns of it only when it is a complete and checked database.

use std::io;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::time::Instant;
use tonic::Status;

use bellwether_base::proto::peer as pb;

use super::super::state_machine::SnapshotData;
use super::super::types::{
    RaftSnapshot, SnapshotMeta, StoredMembership, decode_membership, log_id_from_pb, to_raft_id,
    vote_from_pb, vote_to_pb,
};
use super::server::{RaftServer, malformed, stopped};
use super::snapshot::{SNAPSHOT_FORMAT, is_fault_of_sender};

/// The time between two attempts at a snapshot that this disk refuses. The leader waits far longer for progress.
const MIN_SNAPSHOT_PAUSE: Duration = Duration::from_secs(5);
const MAX_SNAPSHOT_PAUSE: Duration = Duration::from_secs(60);
const RECEIVING: &str = "receive the leader's snapshot";

impl RaftServer {
    /// Installs a snapshot. `parts` has only chunks, because the caller has read the header.
    pub async fn install_snapshot<S>(
        &self,
        header: pb::SnapshotHeader,
        mut parts: S,
    ) -> Result<pb::SnapshotReply, Status>
    where
        S: Stream<Item = Result<pb::SnapshotPart, Status>> + Send + Unpin,
    {
        if header.format > SNAPSHOT_FORMAT {
            let why = format!(
                "snapshot format {} is newer than this version reads ({SNAPSHOT_FORMAT}): upgrade this node first",
                header.format
            );
            return Err(Status::failed_precondition(why));
        }
        let vote = vote_from_pb(header.vote).map_err(malformed)?;
        let membership = decode_membership(&header.membership.unwrap_or_default()).map_err(malformed)?;
        let meta = SnapshotMeta {
            last_log_id: header.last.map(log_id_from_pb),
            last_membership: StoredMembership::new(header.membership_at.map(log_id_from_pb), membership),
        };
        tracing::info!(upto = ?header.last.map(|id| id.index), "receiving a snapshot");

        let (store, began) = (self.consensus.inner.store.clone(), Instant::now());
        let mut writer = self.write_incoming(move || store.receive()).await?;
        let mut meter = self.consensus.inner.receiving.begin("snapshot from the leader".to_owned());
        while let Some(part) = parts.next().await {
            let part = part?;
            self.consensus.inner.election.note_message(&vote);
            let Some(pb::snapshot_part::Part::Chunk(chunk)) = part.part else {
                return Err(malformed("a snapshot part that is not a chunk"));
            };
            let bytes = chunk.len();
            writer = self.write_incoming(move || writer.write(&chunk).map(|()| writer)).await?;
            meter.add(bytes, part.expected_bytes);
        }

        let finished = self.consensus.inner.workers.run("snapshot-build", move || writer.finish()).await;
        let received = match finished.map_err(stopped)? {
            Ok(received) => received,
            Err(error) if is_fault_of_sender(&error) => return Err(malformed(error)),
            // The next attempt may waste as much time, so the pause keeps the link and the disk mostly free.
            Err(error) => return Err(self.give_up(error, 4 * began.elapsed()).await),
        };
        self.consensus.inner.metrics.background.note(RECEIVING, &io::Result::Ok(()));

        if received.applied.last.map(to_raft_id) != meta.last_log_id {
            return Err(malformed("the snapshot does not match its header"));
        }
        let snapshot = RaftSnapshot { meta, snapshot: SnapshotData::Received(Box::new(received)) };
        let response =
            self.consensus.inner.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        tracing::info!(upto = ?header.last.map(|id| id.index), "installed a snapshot");
        Ok(pb::SnapshotReply { vote: Some(vote_to_pb(&response.vote)) })
    }

    /// Runs a write of a snapshot on another thread, because even without a sync it can wait for the disk. One runs at
    /// a time, so a disk that hangs holds one thread, however often the leader begins again.
    async fn write_incoming<T: Send + 'static>(
        &self,
        write: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let turn = self.consensus.inner.writing_incoming.clone().lock_owned().await;
        let in_turn = move || {
            let _turn = turn;
            write()
        };
        match self.consensus.inner.workers.run_blocking(in_turn).await.flatten() {
            Ok(written) => Ok(written),
            Err(error) => Err(self.give_up(error, Duration::ZERO).await),
        }
    }

    /// Pauses, because the leader begins again as soon as it has the response.
    async fn give_up(&self, error: io::Error, pause: Duration) -> Status {
        tracing::error!("cannot receive the snapshot: {error}");
        let status = stopped(&error);
        self.consensus.inner.metrics.background.note(RECEIVING, &io::Result::<()>::Err(error));
        tokio::time::sleep(pause.clamp(MIN_SNAPSHOT_PAUSE, MAX_SNAPSHOT_PAUSE)).await;
        status
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use tonic::Code;

    use super::*;
    use crate::Consensus;
    use crate::testing::{ME, PROMPT, leader_with_a_key, start_on};
    use crate::types::log_id_to_pb;
    use bellwether_base::env::Workers;
    use bellwether_base::env::fake_disk::FakeDisk;

    const LEADER: pb::Vote = pb::Vote { term: 5, voted_for: 2, committed: true };

    struct Snapshot {
        header: pb::SnapshotHeader,
        parts: Vec<pb::SnapshotPart>,
    }

    impl Snapshot {
        async fn with_a_key() -> Self {
            let leader = leader_with_a_key().await;
            leader.flush().await.expect("a healthy disk");
            let mut image = leader.inner.store.image().expect("an image");
            let header = pb::SnapshotHeader {
                format: SNAPSHOT_FORMAT,
                vote: Some(LEADER),
                last: image.applied().last.map(to_raft_id).map(log_id_to_pb),
                membership_at: image.applied().membership.at.map(to_raft_id).map(log_id_to_pb),
                membership: Some(leader.membership_message()),
                header: None,
            };
            let chunks = std::iter::from_fn(|| image.next_chunk().expect("a chunk"));
            let part = |chunk| pb::SnapshotPart {
                part: Some(pb::snapshot_part::Part::Chunk(chunk)),
                expected_bytes: 0,
            };
            Self { header, parts: chunks.map(part).collect() }
        }

        async fn send_to(&self, follower: &Consensus) -> Result<pb::SnapshotReply, Status> {
            let parts = stream::iter(self.parts.clone()).map(Ok);
            follower.server().install_snapshot(self.header.clone(), parts).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_whole_snapshot_that_matches_its_header_is_installed() {
        type Flaw = fn(&mut Snapshot);
        let flaws: [(Flaw, Code); 4] = [
            (|it| it.header.format += 1, Code::FailedPrecondition),
            (|it| it.header.last = Some(pb::LogId { term: 5, index: 99 }), Code::InvalidArgument),
            (|it| drop(it.parts.pop()), Code::InvalidArgument),
            (|it| it.parts.push(pb::SnapshotPart::default()), Code::InvalidArgument),
        ];
        let follower = start_on(&FakeDisk::new(), &[ME, 2], "", false, PROMPT).await;
        for (flaw, code) in flaws {
            let mut snapshot = Snapshot::with_a_key().await;
            flaw(&mut snapshot);
            let refused = snapshot.send_to(&follower).await.expect_err("a flawed snapshot");
            assert_eq!((refused.code(), follower.inner.store.stats().keys), (code, 0), "{refused}");
        }

        let reply = Snapshot::with_a_key().await.send_to(&follower).await.expect("a whole snapshot");
        assert_eq!((reply.vote, follower.inner.store.stats().keys), (Some(LEADER), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_disk_makes_the_leader_wait_and_is_reported_until_a_snapshot_fits() {
        let (disk, snapshot) = (FakeDisk::new(), Snapshot::with_a_key().await);
        let workers = Workers::Tasks { delay: || Duration::from_secs(2) };
        let follower = start_on(&disk, &[ME, 2], "", false, workers).await;
        follower.flush().await.expect("a healthy disk");
        let failing = || follower.inner.metrics.background.failing().len();
        let time_to_fail = async || {
            let began = Instant::now();
            let refused = snapshot.send_to(&follower).await.expect_err("a failing disk");
            assert_eq!((refused.code(), failing()), (Code::Unavailable, 1), "{refused}");
            began.elapsed()
        };

        disk.set_capacity(Some(0));
        assert!(time_to_fail().await >= MIN_SNAPSHOT_PAUSE);
        disk.set_capacity(None);

        // Only the database is synced, so this attempt has wasted the time of a worker.
        disk.fail_next_sync();
        assert!(time_to_fail().await >= Duration::from_secs(2 + 4 * 2));

        snapshot.send_to(&follower).await.expect("a healthy disk");
        assert_eq!(failing(), 0);
    }
}
