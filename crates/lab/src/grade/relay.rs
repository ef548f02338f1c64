//! The link from one node to another: a port that passes on all bytes, whatever their protocol.
//!
//! A link that is cut swallows everything, as a broken network does, so the sender learns of it only by a timeout. The
//! port is open only while the receiver runs, so a dead node refuses connections, as it would without a relay.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::http::connect;
use super::timeline::{Message, Timeline};

const CHUNK_BYTES: usize = 16 * 1024;
/// Limit of delayed chunks in one direction of a connection. Beyond it, the sender waits.
const MAX_CHUNKS: usize = 256;
/// Limit of connections on one link, so that a node that leaks them cannot use up the grader's files. The
/// oldest one is closed.
const MAX_CONNECTIONS: usize = 64;
/// Chunks within this time are one message, such as the head and the body of a request.
const ONE_MESSAGE: Duration = Duration::from_millis(5);
/// The pause after a failed attempt to accept.
const AGAIN: Duration = Duration::from_millis(10);
const TEXT_BYTES: usize = 600;

/// The faults of a link, which apply to both directions of its connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    pub is_cut: bool,
    pub delay: Duration,
}

#[derive(Clone)]
pub struct Link {
    pub from: usize,
    pub to: usize,
    /// The port in the sender's `PEERS`, and the receiver's own.
    pub port: u16,
    pub target: u16,
    pub rule: watch::Sender<Rule>,
    pub timeline: Timeline,
}

impl Link {
    /// Opens the port, until the result is dropped.
    pub async fn open(&self) -> io::Result<AbortOnDropHandle<()>> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await?;
        Ok(AbortOnDropHandle::new(tokio::spawn(self.clone().accept(listener))))
    }

    async fn accept(self, listener: TcpListener) {
        let mut connections = VecDeque::<AbortOnDropHandle<_>>::new();
        loop {
            match listener.accept().await {
                Ok((caller, _)) => {
                    connections.retain(|connection| !connection.is_finished());
                    connections.truncate(MAX_CONNECTIONS - 1);
                    connections.push_front(AbortOnDropHandle::new(tokio::spawn(self.clone().carry(caller))));
                }
                // The caller has given up already, or files are short for a moment.
                Err(_) => sleep(AGAIN).await,
            }
        }
    }

    /// Carries one connection. An error only means that one of the nodes has ended it.
    async fn carry(self, mut caller: TcpStream) -> io::Result<()> {
        caller.set_nodelay(true)?;
        let mut rule = self.rule.subscribe();
        let is_cut = rule.borrow().is_cut;
        // A receiver that is still starting must not keep the caller waiting, or two such nodes would wait for each other.
        let mut called = if is_cut { None } else { Some(connect(self.target).await?) };

        if let Some(called) = &mut called {
            let ((caller_in, caller_out), (called_in, called_out)) = (caller.split(), called.split());
            let there = self.pass(self.from, self.to, caller_in, called_out);
            let back = self.pass(self.to, self.from, called_in, caller_out);
            tokio::select! { biased;
                _ = rule.wait_for(|rule| rule.is_cut) => {}
                passed = async { tokio::try_join!(there, back) } => return passed.map(drop),
            }
        }

        // The connection has lost bytes, so it ends with the cut instead of going on with a gap.
        let swallow_replies = async {
            match &mut called {
                Some(called) => self.swallow(self.to, self.from, called).await,
                None => Ok(()),
            }
        };
        let swallowing =
            async { tokio::join!(self.swallow(self.from, self.to, &mut caller), swallow_replies) };
        tokio::select! { biased;
            _ = rule.wait_for(|rule| !rule.is_cut) => Ok(()),
            (sent, _) = swallowing => sent,
        }
    }

    /// Passes on the bytes of one direction in their order, each after the delay at which it was sent.
    async fn pass(
        &self,
        from: usize,
        to: usize,
        mut input: impl AsyncRead + Unpin,
        mut output: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (delayed, mut due) = mpsc::channel(MAX_CHUNKS);
        let reading = async move {
            let mut last = None;
            // Bytes that a node has sent before it reset the connection still arrive.
            while let Ok(Some(chunk)) = next_chunk(&mut input).await {
                let delay = self.rule.borrow().delay;
                self.note(from, to, &chunk, Some(delay), &mut last);
                if delayed.send((Instant::now() + delay, chunk)).await.is_err() {
                    break;
                }
            }
            Ok(())
        };
        let writing = async {
            while let Some((at, chunk)) = due.recv().await {
                if at > Instant::now() {
                    sleep_until(at).await;
                }
                output.write_all(&chunk).await?;
            }
            output.shutdown().await
        };
        tokio::try_join!(reading, writing).map(drop)
    }

    async fn swallow(&self, from: usize, to: usize, input: &mut TcpStream) -> io::Result<()> {
        let mut last = None;
        while let Some(chunk) = next_chunk(input).await? {
            self.note(from, to, &chunk, None, &mut last);
        }
        Ok(())
    }

    /// Notes a chunk that begins a message. `last` is the time of the chunk before.
    fn note(
        &self,
        from: usize,
        to: usize,
        chunk: &[u8],
        delay: Option<Duration>,
        last: &mut Option<Duration>,
    ) {
        let sent = self.timeline.now();
        if last.replace(sent).is_some_and(|last| sent - last < ONE_MESSAGE) {
            return;
        }

        let text = String::from_utf8_lossy(&chunk[..chunk.len().min(TEXT_BYTES)]);
        let is_text = !text.contains(|c: char| c.is_control() && !c.is_whitespace());
        let (arrived, text) = (delay.map(|delay| sent + delay), is_text.then(|| text.into_owned()));
        self.timeline.note_message(Message { from, to, sent, arrived, text });
    }
}

async fn next_chunk(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    Ok((input.read_buf(&mut chunk).await? > 0).then_some(chunk))
}
