//! Sends snapshots. A transfer lasts as long as the peer accepts its parts. The engine sends nothing else to
//! the peer in the meantime, so a transfer without progress must end and start again.
//!
//! Each transfer has a connection of its own. A ping follows each piece on it, and its response tells that the piece
//! has arrived, which `pacing` needs to know.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

use bellwether_base::env::Workers;
use bellwether_base::proto::peer as pb;

use super::super::state_machine::SnapshotData;
use super::super::types::{
    RaftSnapshot, RaftVote, encode_membership, log_id_to_pb, vote_from_pb, vote_to_pb,
};
use super::connection::Connection;
use super::faults::LINK_IS_CUT;
use super::pacing::Window;
use super::pool::Peer;
use super::progress::Meter;
use super::revocable::revocable;

/// A transfer fails when the peer accepts no part for this time, which is far longer than a busy disk needs
/// to write a part. The whole transfer has no limit.
pub(super) const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The time from the last part to the response, in which the peer checks, syncs and installs the snapshot.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between pings that check whether the peer is still there.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The size of one message. On a slow link, a heartbeat may have to wait for one.
const PIECE_BYTES: usize = 64 * 1024;
/// The format of the snapshot stream's header.
pub(crate) const SNAPSHOT_FORMAT: u32 = 1;

/// Whether a snapshot was incomplete, corrupt or too new, rather than a problem for the receiver's disk.
pub(super) fn is_fault_of_sender(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::Unsupported
    )
}

/// The progress of a snapshot.
pub(super) struct Transfer {
    /// The time at which the peer must have accepted the next part, or have answered.
    due: Mutex<Instant>,
    /// The reason why this node has ended the transfer early.
    failure: Mutex<Option<String>>,
    /// Outlives the parts, because the peer is busy with the snapshot until it has answered.
    meter: Mutex<Meter>,
}

impl Transfer {
    pub(crate) fn begin(meter: Meter) -> Arc<Self> {
        let due = Mutex::new(Instant::now() + SNAPSHOT_STALL_TIMEOUT);
        Arc::new(Self { due, failure: Mutex::default(), meter: Mutex::new(meter) })
    }

    fn expect_within(&self, timeout: Duration) {
        *self.due.lock() = Instant::now() + timeout;
    }

    fn fail(&self, why: impl ToString) {
        *self.failure.lock() = Some(why.to_string());
    }

    pub(crate) fn take_failure(&self) -> Option<String> {
        self.failure.lock().take()
    }

    /// Returns the response of `call`, or `None` if the transfer makes no progress.
    async fn unless_stalled<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut call = pin!(call);
        loop {
            let due = *self.due.lock();
            match tokio::time::timeout_at(due, &mut call).await {
                Ok(answer) => return Some(answer),
                Err(_) if *self.due.lock() > due => {}
                Err(_) => return None,
            }
        }
    }
}

/// The flow control of a transfer, which tracks the arrival of the pieces.
pub(super) struct Pace {
    /// Is called after each piece. The future ends when that piece has arrived.
    pub arrival: Box<dyn FnMut() -> BoxFuture<'static, Result<(), Status>> + Send>,
    pub window: Window,
}

/// The parts of a snapshot. An error ends the stream, and therefore the call. A worker makes the chunks,
/// because each takes some milliseconds.
pub(super) fn snapshot_parts(
    header: pb::SnapshotHeader,
    snapshot: SnapshotData,
    transfer: Arc<Transfer>,
    Pace { mut arrival, mut window }: Pace,
    workers: Workers,
) -> impl Stream<Item = pb::SnapshotPart> + Send + 'static {
    async_stream::stream! {
        yield pb::SnapshotPart { part: Some(pb::snapshot_part::Part::Header(header)), expected_bytes: 0 };
        let SnapshotData::Image(mut image) = snapshot else {
            return transfer.fail("a received snapshot cannot be passed on");
        };
        let chunks = workers.steps("snapshot", move || {
            image.next_chunk().map(|chunk| chunk.map(|chunk| (chunk, image.expected_bytes())))
        });

        let mut arrivals = FuturesOrdered::new();
        loop {
            let (mut chunk, expected_bytes) = match chunks.next().await.flatten() {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return transfer.expect_within(INSTALL_TIMEOUT),
                Err(error) => return transfer.fail(error),
            };
            while !chunk.is_empty() {
                // Takes the responses that are there, and waits for more while the window is full.
                while let Some((answer, bytes, sent)) = match window.is_full() {
                    true => arrivals.next().await,
                    false => arrivals.next().now_or_never().flatten(),
                } {
                    if let Err(status) = answer as Result<(), Status> {
                        return transfer.fail(status.message());
                    }
                    window.note_arrived(bytes, sent);
                    transfer.meter.lock().add(bytes, expected_bytes);
                    transfer.expect_within(SNAPSHOT_STALL_TIMEOUT);
                }

                let piece = chunk.split_to(chunk.len().min(PIECE_BYTES));
                let (bytes, sent) = (piece.len(), Instant::now());
                yield pb::SnapshotPart { part: Some(pb::snapshot_part::Part::Chunk(piece)), expected_bytes };
                window.note_sent(bytes);
                arrivals.push_back(arrival().map(move |answer| (answer, bytes, sent)));
            }
        }
    }
}

/// Returns when the peer no longer answers pings. While it installs the snapshot, nothing else would show that
/// its machine has lost power.
async fn until_silent(peer: &Peer, connection: &Connection) {
    // Later pings may wait behind the data, for a thin link or a slow disk. The first one is ahead of it, so the
    // follower need not stay behind for long if the connection is lost at once.
    let mut limit = (peer.timing().idle_timeout() * 2).min(SNAPSHOT_STALL_TIMEOUT);
    while let Ok(Ok(())) = tokio::time::timeout(limit, connection.send_ping(pb::Ping::default())).await {
        limit = SNAPSHOT_STALL_TIMEOUT;
        peer.note_heard_in_transfer();
        tokio::time::sleep(PING_INTERVAL).await;
    }
    // The call may have failed for the same reason, and knows more about it.
    tokio::time::sleep(PING_INTERVAL).await;
}

/// Sends a snapshot and waits until it is installed. Returns the vote of the peer.
pub(crate) async fn send(
    peer: &Peer,
    vote: RaftVote,
    snapshot: RaftSnapshot,
    workers: &Workers,
) -> Result<RaftVote, String> {
    peer.may_send_snapshot()?;
    let sending = send_whole(peer, vote, snapshot, workers);
    match peer.link() {
        None => sending.await,
        Some(link) => link.carry_transfer(sending).await.unwrap_or_else(|| Err(LINK_IS_CUT.to_owned())),
    }
}

async fn send_whole(
    peer: &Peer,
    vote: RaftVote,
    snapshot: RaftSnapshot,
    workers: &Workers,
) -> Result<RaftVote, String> {
    let membership = &snapshot.meta.last_membership;
    let header = pb::SnapshotHeader {
        header: Some(peer.header()),
        format: SNAPSHOT_FORMAT,
        vote: Some(vote_to_pb(&vote)),
        last: snapshot.meta.last_log_id.map(log_id_to_pb),
        membership_at: membership.log_id().map(log_id_to_pb),
        membership: Some(encode_membership(membership.membership())),
    };
    peer.note_snapshot(vote.leader_id.term, snapshot.meta.last_log_id.map_or(0, |last| last.index));
    let connection = Arc::new(peer.open(peer.url()).await?);
    peer.admission(&connection).await?;

    tracing::info!(to = %peer.url(), upto = ?snapshot.meta.last_log_id.map(|id| id.index), "sending a snapshot");
    let transfer = Transfer::begin(peer.snapshot_progress().begin(format!("snapshot for {}", peer.url())));
    let pinged = connection.clone();
    let arrival = Box::new(move || pinged.send_ping(pb::Ping::default()).boxed());
    let pace = Pace { arrival, window: Window::new(peer.timing().round_trip) };
    let parts = snapshot_parts(header, snapshot.snapshot, transfer.clone(), pace, workers.clone());
    let (parts, _revoker) = revocable(Box::pin(parts));
    let mut client = connection.client();
    let answer = tokio::select! { biased;
        answer = transfer.unless_stalled(client.install_snapshot(parts)) => answer,
        () = until_silent(peer, &connection) => None,
    };
    let sent = match answer {
        Some(Ok(response)) => Ok(response.into_inner()),
        Some(Err(status)) => Err(peer.failed(&connection, &status)),
        None => {
            peer.note_silence();
            Err(format!("{} does not accept the snapshot", peer.url()))
        }
    };
    let own_failure = transfer.take_failure();
    let reply = own_failure.map_or(sent, Err).inspect_err(|why| {
        tracing::warn!(to = %peer.url(), "the snapshot was not installed: {why}");
    })?;
    vote_from_pb(reply.vote).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::progress::ProgressSlot;
    use super::*;

    fn transfer() -> Arc<Transfer> {
        Transfer::begin(ProgressSlot::default().begin(String::new()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_without_progress_fails_soon() {
        let began = Instant::now();
        assert_eq!(transfer().unless_stalled(std::future::pending::<()>()).await, None);
        assert_eq!(began.elapsed(), SNAPSHOT_STALL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_transfer_with_progress_continues() {
        let transfer = transfer();
        let taking = async {
            for _ in 0..1000 {
                tokio::time::sleep(SNAPSHOT_STALL_TIMEOUT * 9 / 10).await;
                transfer.expect_within(SNAPSHOT_STALL_TIMEOUT);
            }
            transfer.expect_within(INSTALL_TIMEOUT);
            tokio::time::sleep(INSTALL_TIMEOUT * 9 / 10).await;
        };
        assert_eq!(transfer.unless_stalled(taking).await, Some(()));
    }
}
