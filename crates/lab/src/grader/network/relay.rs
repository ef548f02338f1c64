//! The link from one node to another: a port that passes on all bytes, whatever their protocol.
//!
//! A link that is cut swallows everything, as a broken network does, so the sender learns of it only by a timeout.
//! Bytes that are held arrive later, even if their sender has given up, and other connections overtake them. The port
//! is open only while the receiver runs, so a dead node refuses connections, as it would without a relay.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, Shutdown};
use std::ops::Range;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::super::http::connect;
use super::super::shortage;
use super::super::timeline::Timeline;
use super::transcript::{MessageRef, Transcript};

const CHUNK_BYTES: usize = 16 * 1024;
/// Limit of waiting chunks in one direction of a connection. Beyond it, the sender waits.
const MAX_CHUNKS: usize = 256;
/// Limit of connections on one link, so that a node that leaks them cannot use up the grader's files. The
/// oldest one is closed.
const MAX_CONNECTIONS: usize = 64;
/// The pause after a failed attempt to accept.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Some servers drop a request whose connection has ended, so the end follows a late request only after this time.
const LATE_CLOSE_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Call,
    Reply,
}

/// The faults of a link. A cut and a delay apply to both directions of its connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rule {
    pub is_cut: bool,
    pub delay: Duration,
    /// For each direction: bytes that were sent in this span wait until the rule changes.
    pub holds: [Range<Duration>; 2],
}

impl Rule {
    pub(crate) fn cut_if(is_cut: bool) -> Self {
        Self { is_cut, ..Self::default() }
    }

    pub(crate) fn holding(direction: Direction, span: Range<Duration>) -> Self {
        let mut rule = Self::default();
        rule.holds[direction as usize] = span;
        rule
    }
}

pub(crate) struct Link {
    pub from: usize,
    pub to: usize,
    /// The port in the sender's `PEERS`.
    pub port: u16,
    relay: Relay,
    /// The connections outlive the open port, so that a held call can reach the receiver after its restart.
    connections: Arc<Mutex<VecDeque<AbortOnDropHandle<io::Result<()>>>>>,
}

impl Link {
    /// `target` is the receiver's own port.
    pub(crate) fn new(from: usize, to: usize, port: u16, target: u16, timeline: Timeline) -> Self {
        let relay = Relay {
            from,
            to,
            target,
            rule: watch::Sender::default(),
            last_sent: watch::Sender::default(),
            cut_callers: Arc::default(),
            timeline,
        };
        Self { from, to, port, relay, connections: Arc::default() }
    }

    pub(crate) fn rule(&self) -> Rule {
        self.relay.rule.borrow().clone()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Rule)) {
        self.relay.rule.send_modify(change);

        // The connections of a cut end with it, and not only when their tasks run. A node that went on in between would
        // lose its next request on one that it has kept alive.
        if !self.relay.rule.borrow().is_cut {
            for caller in self.relay.cut_callers.lock().drain(..).filter_map(|caller| caller.upgrade()) {
                // An error means that the caller has closed it already.
                let _ = caller.shutdown(Shutdown::Both);
            }
        }
    }

    /// Holds the bytes of this span, and releases all others.
    pub(crate) fn hold(&self, direction: Direction, span: Range<Duration>) {
        self.change(|rule| rule.holds[direction as usize] = span);
    }

    pub(crate) fn release(&self, direction: Direction) {
        self.hold(direction, Range::default());
    }

    /// Returns when bytes have been sent after this time, unless the link was cut.
    pub(crate) async fn until_sent(&self, direction: Direction, after: Duration) {
        let mut last_sent = self.relay.last_sent.subscribe();
        let sent = last_sent.wait_for(|last| last[direction as usize] >= after).await.map(drop);
        sent.expect("the link has the sender");
    }

    /// Opens the port, until the result is dropped.
    pub(crate) async fn open(&self) -> io::Result<AbortOnDropHandle<()>> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await?;
        let relay = self.relay.clone();
        let connections = self.connections.clone();
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                // After an error, the caller has given up already, or files are short for a moment.
                let Ok((caller, _)) = listener.accept().await.inspect_err(shortage::note) else {
                    sleep(ACCEPT_RETRY_INTERVAL).await;
                    continue;
                };
                let mut connections = connections.lock();
                connections.retain(|connection| !connection.is_finished());
                connections.truncate(MAX_CONNECTIONS - 1);
                connections.push_front(AbortOnDropHandle::new(tokio::spawn(relay.clone().carry(caller))));
            }
        })))
    }
}

/// The part of a link that its connections share.
#[derive(Clone)]
struct Relay {
    from: usize,
    to: usize,
    target: u16,
    rule: watch::Sender<Rule>,
    last_sent: watch::Sender<[Duration; 2]>,
    /// A second handle of each connection that the present cut has broken.
    cut_callers: Arc<Mutex<Vec<Weak<std::net::TcpStream>>>>,
    timeline: Timeline,
}

struct Chunk {
    bytes: Vec<u8>,
    sent: Duration,
    /// The end of the delay that the link had when it was sent.
    due: Duration,
    place: MessageRef,
    /// True if it could as well be the beginning of a new connection.
    is_next_request: bool,
}

impl Relay {
    /// Carries one connection. An error only means that one of the nodes has ended it.
    async fn carry(self, mut caller: TcpStream) -> io::Result<()> {
        caller.set_nodelay(true)?;
        let transcript = Transcript::new(self.from, self.to, self.timeline.clone());
        let mut called = None;
        tokio::select! { biased;
            () = self.until_rule(|rule| rule.is_cut) => {}
            passed = self.pass(&mut caller, &mut called, &transcript) => return passed,
        }

        // The connection has lost bytes, so it ends with the cut instead of going on with a gap.
        let _handle = self.note_cut(&caller)?;
        let swallowing_replies = async {
            match &mut called {
                Some(called) => swallow(Direction::Reply, called, &transcript).await,
                None => Ok(()),
            }
        };
        let swallowing =
            async { tokio::join!(swallow(Direction::Call, &mut caller, &transcript), swallowing_replies) };
        tokio::select! { biased;
            () = self.until_rule(|rule| !rule.is_cut) => Ok(()),
            (sent, _) = swallowing => sent,
        }
    }

    /// Lets [`Link::change`] close the connection, until the result is dropped.
    fn note_cut(&self, caller: &TcpStream) -> io::Result<Arc<std::net::TcpStream>> {
        let handle = Arc::new(std::net::TcpStream::from(caller.as_fd().try_clone_to_owned()?));
        let mut callers = self.cut_callers.lock();
        callers.retain(|caller| caller.strong_count() > 0);
        callers.push(Arc::downgrade(&handle));
        Ok(handle)
    }

    async fn pass(
        &self,
        caller: &mut TcpStream,
        called: &mut Option<TcpStream>,
        transcript: &Transcript,
    ) -> io::Result<()> {
        let (caller_in, caller_out) = caller.split();
        let (call_sender, calls) = mpsc::channel(MAX_CHUNKS);
        let (reply_sender, mut replies) = mpsc::channel(MAX_CHUNKS);
        let carried = tokio::try_join!(
            self.read(Direction::Call, caller_in, call_sender, transcript),
            self.deliver(calls, called, reply_sender, transcript),
            self.write(Direction::Reply, None, &mut replies, caller_out, transcript),
        );
        carried.map(drop)
    }

    /// Passes the calls to the receiver, and collects its replies.
    ///
    /// A held call gets its connection only when it arrives. An idle one would block a server with one thread, and would
    /// not survive a restart of the receiver.
    async fn deliver(
        &self,
        mut calls: mpsc::Receiver<Chunk>,
        called: &mut Option<TcpStream>,
        replies: mpsc::Sender<Chunk>,
        transcript: &Transcript,
    ) -> io::Result<()> {
        let mut held = tokio::select! { biased;
            () = self.until_rule(|rule| rule.holds[Direction::Call as usize].is_empty()) => None,
            first = calls.recv() => first,
        };
        loop {
            *called = None;
            if let Some(held) = &held {
                self.until_due(Direction::Call, held).await;
            }

            // A receiver that is still starting must not keep the caller waiting, or two such nodes would wait for each
            // other.
            let (called_in, called_out) = called.insert(connect(self.target).await?).split();
            let mut writing = pin!(self.write(Direction::Call, held, &mut calls, called_out, transcript));
            let mut reading = pin!(self.read(Direction::Reply, called_in, replies.clone(), transcript));
            held = tokio::select! { biased;
                next = &mut writing => next?,
                ended = &mut reading => {
                    // The caller learns of the end when no sender of replies is left.
                    drop(replies);
                    return ended.and(writing.await.map(drop));
                }
            };
            if held.is_none() {
                return reading.await;
            }
        }
    }

    async fn read(
        &self,
        direction: Direction,
        mut input: impl AsyncRead + Unpin,
        chunks: mpsc::Sender<Chunk>,
        transcript: &Transcript,
    ) -> io::Result<()> {
        // Bytes that a node has sent before it reset the connection still arrive.
        while let Ok(Some(bytes)) = next_chunk(&mut input).await {
            let sent = self.timeline.now();
            let due = sent + self.rule.borrow().delay;
            let is_next_request = direction == Direction::Call && transcript.is_next_request(&bytes);
            let place = transcript.note_sent(direction, &bytes);
            self.last_sent.send_modify(|last| last[direction as usize] = sent);
            if chunks.send(Chunk { bytes, sent, due, place, is_next_request }).await.is_err() {
                break;
            }
        }
        if direction == Direction::Call {
            transcript.note_end_of_calls();
        }
        Ok(())
    }

    /// Writes `first` and then all other chunks of one direction in their order, each when it is due. Stops early at a
    /// held request that can have a connection of its own, and returns it.
    async fn write(
        &self,
        direction: Direction,
        mut first: Option<Chunk>,
        chunks: &mut mpsc::Receiver<Chunk>,
        mut output: impl AsyncWrite + Unpin,
        transcript: &Transcript,
    ) -> io::Result<Option<Chunk>> {
        let was_held = first.is_some();
        while let Some(chunk) = if first.is_some() { first.take() } else { chunks.recv().await } {
            if chunk.is_next_request && self.rule.borrow().holds[direction as usize].contains(&chunk.sent) {
                return Ok(Some(chunk));
            }
            self.until_due(direction, &chunk).await;
            output.write_all(&chunk.bytes).await?;
            transcript.note_arrival(direction, chunk.place);
        }
        if was_held {
            sleep(LATE_CLOSE_DELAY).await;
        }
        output.shutdown().await.map(|()| None)
    }

    async fn until_due(&self, direction: Direction, chunk: &Chunk) {
        let rest = chunk.due.saturating_sub(self.timeline.now());
        if !rest.is_zero() {
            sleep(rest).await;
        }
        self.until_rule(|rule| !rule.holds[direction as usize].contains(&chunk.sent)).await;
    }

    async fn until_rule(&self, holds: impl Fn(&Rule) -> bool) {
        let found = self.rule.subscribe().wait_for(holds).await.map(drop);
        found.expect("the relay has the sender");
    }
}

async fn swallow(direction: Direction, input: &mut TcpStream, transcript: &Transcript) -> io::Result<()> {
    while let Some(bytes) = next_chunk(input).await? {
        transcript.note_sent(direction, &bytes);
    }
    Ok(())
}

async fn next_chunk(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    Ok((input.read_buf(&mut chunk).await? > 0).then_some(chunk))
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[tokio::test]
    async fn the_connections_of_a_cut_have_ended_as_soon_as_the_cut_has() {
        let timeline = Timeline::new();
        let (port, _reservation) = crate::cluster::reserve_block().expect("free ports");
        let link = Link::new(0, 1, port, port + 1, timeline.clone());
        let _open = link.open().await.expect("its port is reserved");
        link.change(|rule| rule.is_cut = true);
        let mut caller = std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it listens");
        caller.write_all(b"lost").expect("written");
        while timeline.read(|events| events.exchanges.is_empty()) {
            tokio::task::yield_now().await;
        }

        // No task of the link runs from here on, because the test keeps their only thread.
        link.change(|rule| rule.is_cut = false);
        caller.set_read_timeout(Some(Duration::from_secs(10))).expect("a valid time");
        assert_eq!(caller.read(&mut [0]).expect("the end, not a timeout"), 0);
    }
}
