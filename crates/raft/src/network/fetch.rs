//! Both ends of a snapshot for a member whose database is corrupt.
//!
//! That member cannot start its engine, so no leader sends it a snapshot, and it asks for one instead. Any member
//! may answer, even without a quorum, because a database holds only committed entries. The receiver acknowledges
//! each piece, so that the transfer has the same pace as one from the leader (`snapshot`).

use std::io;
use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::error::Elapsed;
use tonic::Status;

use bellwether_base::env::Workers;
use bellwether_base::proto::peer as pb;
use bellwether_base::types::{LogIndex, MemberId};
use bellwether_store::{ReceivedSnapshot, SnapshotWriter};

use super::super::election::Condition;
use super::super::state_machine::SnapshotData;
use super::connection::Client;
use super::pacing::Window;
use super::progress::ProgressSlot;
use super::server::{RaftServer, stopped};
use super::snapshot::{
    Pace, SNAPSHOT_FORMAT, SNAPSHOT_STALL_TIMEOUT, Transfer, is_fault_of_sender, snapshot_parts,
};

impl RaftServer {
    /// The snapshot for `member`, which must contain the entry at index `at_least`. `acknowledgements` are the
    /// messages after the request.
    pub async fn fetch_snapshot<S>(
        &self,
        member: MemberId,
        at_least: LogIndex,
        acknowledgements: S,
    ) -> Result<impl Stream<Item = Result<pb::SnapshotPart, Status>> + Send + use<S>, Status>
    where
        S: Stream<Item = Result<pb::FetchRequest, Status>> + Send + Unpin + 'static,
    {
        if self.consensus.has_condition(Condition::StateDiffers) {
            return Err(Status::failed_precondition("its data differs from that of the other nodes"));
        }
        self.consensus.inner.machine.flush().await.map_err(stopped)?;
        let image = self.consensus.inner.store.image().map_err(stopped)?;
        if image.applied().last.is_none_or(|last| last.index < at_least) {
            return Err(Status::failed_precondition(format!("it has not applied log entry {at_least} yet")));
        }

        // A leader keeps the log for this member, as after a snapshot of its own (`purge`). Its engine does not hear of
        // this one, and would send another unless it has all entries after the last one that the member acknowledged.
        let peer = self.consensus.peer(member);
        if let Some(peer) = &peer {
            peer.note_snapshot(self.consensus.view().term, 0);
            peer.note_heard_in_transfer();
        }

        // The lock is fair, so the acknowledgements go to the pieces in their order.
        let acknowledgements = Arc::new(Mutex::new(acknowledgements));
        let arrival = Box::new(move || {
            let (acknowledgements, peer) = (acknowledgements.clone(), peer.clone());
            let next = async move {
                let next = acknowledgements.lock().await.next().await;
                peer.inspect(|peer| peer.note_heard_in_transfer());
                next
            };
            let gone = || Err(Status::cancelled("the member does not accept the snapshot"));
            let next = tokio::time::timeout(SNAPSHOT_STALL_TIMEOUT, next);
            next.map(move |next| next.ok().flatten().unwrap_or_else(gone).map(drop)).boxed()
        });
        let window = Window::new(self.consensus.inner.pool.rtts().timing_of(member).round_trip);
        let meter = ProgressSlot::default().begin(format!("snapshot for the repair of member {member}"));

        let (header, transfer) =
            (pb::SnapshotHeader { format: SNAPSHOT_FORMAT, ..Default::default() }, Transfer::begin(meter));
        let (image, pace) = (SnapshotData::Image(Box::new(image)), Pace { arrival, window });
        let parts =
            snapshot_parts(header, image, transfer.clone(), pace, self.consensus.inner.workers.clone());
        let failure = stream::once(async move { stream::iter(transfer.take_failure()) }).flatten();
        Ok(parts.map(Ok).chain(failure.map(|why| Err(Status::unavailable(why)))))
    }
}

/// The reason why no snapshot was received.
#[derive(Debug)]
pub enum FetchError {
    /// Another member, or a later attempt, may succeed.
    Sender(String),
    /// This node's own disk has failed.
    Disk(io::Error),
}

impl From<Status> for FetchError {
    fn from(status: Status) -> Self {
        Self::Sender(status.message().to_owned())
    }
}

/// Receives a snapshot from the member behind `client`, and checks it.
pub async fn fetch(
    mut client: Client,
    request: pb::FetchRequest,
    writer: SnapshotWriter,
    workers: &Workers,
) -> Result<ReceivedSnapshot, FetchError> {
    let (acknowledge, mut arrived) = mpsc::unbounded_channel();
    let requests = stream::iter([request]).chain(stream::poll_fn(move |context| arrived.poll_recv(context)));
    let answer = tokio::time::timeout(SNAPSHOT_STALL_TIMEOUT, client.fetch_snapshot(requests)).await;
    receive(answer.map_err(stalled)??.into_inner(), acknowledge, writer, workers).await
}

fn stalled(_: Elapsed) -> FetchError {
    FetchError::Sender(format!("it has sent nothing for {SNAPSHOT_STALL_TIMEOUT:?}"))
}

async fn receive(
    mut parts: impl Stream<Item = Result<pb::SnapshotPart, Status>> + Unpin,
    acknowledge: mpsc::UnboundedSender<pb::FetchRequest>,
    mut writer: SnapshotWriter,
    workers: &Workers,
) -> Result<ReceivedSnapshot, FetchError> {
    let mut meter = ProgressSlot::default().begin("snapshot for the repair".to_owned());
    while let Some(part) =
        tokio::time::timeout(SNAPSHOT_STALL_TIMEOUT, parts.try_next()).await.map_err(stalled)??
    {
        match part.part {
            Some(pb::snapshot_part::Part::Header(header)) if header.format <= SNAPSHOT_FORMAT => {}
            Some(pb::snapshot_part::Part::Chunk(chunk)) => {
                writer.write(&chunk).map_err(FetchError::Disk)?;
                meter.add(chunk.len(), part.expected_bytes);
                // If the call has ended, the next message says why.
                let _ = acknowledge.send(pb::FetchRequest::default());
            }
            _ => return Err(FetchError::Sender("its snapshot has a newer format".to_owned())),
        }
    }

    let finished = workers.run("snapshot-build", move || writer.finish()).await.flatten();
    finished.map_err(|error| match is_fault_of_sender(&error) {
        true => FetchError::Sender(error.to_string()),
        false => FetchError::Disk(error),
    })
}

#[cfg(test)]
mod tests {
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::Consensus;
    use crate::testing::{PROMPT, leader_with_a_key, storage_on};
    use bellwether_base::env::fake_disk::FakeDisk;

    /// Fetches a snapshot without a network. `change` sees each part on its way.
    async fn fetch_from(
        member: &Consensus,
        at_least: LogIndex,
        mut change: impl FnMut(&mut pb::snapshot_part::Part),
    ) -> Result<ReceivedSnapshot, FetchError> {
        let (acknowledge, arrived) = mpsc::unbounded_channel();
        let arrived = UnboundedReceiverStream::new(arrived).map(Ok);
        let parts = member.server().fetch_snapshot(MemberId(2), at_least, arrived).await?;
        let parts = parts.map_ok(|mut part| {
            part.part.iter_mut().for_each(&mut change);
            part
        });
        let writer = storage_on(&FakeDisk::new(), &PROMPT).1.receive().expect("a file");
        receive(Box::pin(parts), acknowledge, writer, &PROMPT).await
    }

    fn fault_of_sender(fetched: Result<ReceivedSnapshot, FetchError>) -> String {
        match fetched.err() {
            Some(FetchError::Sender(why)) => why,
            other => panic!("the error is {other:?}"),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_sends_its_data_only_if_it_is_new_enough_and_trusted() {
        let member = leader_with_a_key().await;
        let last = member.inner.store.applied().last.expect("entries");
        for at_least in [0, last.index] {
            let received = fetch_from(&member, at_least, |_| ()).await.expect("a snapshot");
            assert_eq!(received.applied.last, Some(last));
        }

        assert!(
            fault_of_sender(fetch_from(&member, last.index + 1, |_| ()).await).contains("has not applied")
        );
        member.set_condition(Condition::StateDiffers, true);
        assert!(fault_of_sender(fetch_from(&member, 0, |_| ()).await).contains("differs"));
    }

    #[tokio::test(start_paused = true)]
    async fn another_member_is_asked_if_one_is_too_new_or_too_old_or_sends_garbage() {
        use pb::snapshot_part::Part::{Chunk, Header};

        let member = leader_with_a_key().await;
        let newer = fetch_from(&member, 0, |part| {
            if let Header(header) = part {
                header.format += 1
            }
        });
        assert!(fault_of_sender(newer.await).contains("newer format"));
        let garbage = fetch_from(&member, 0, |part| {
            if let Chunk(chunk) = part {
                *chunk = vec![7; chunk.len()].into()
            }
        });
        assert!(fault_of_sender(garbage.await).contains("snapshot"));
    }
}
