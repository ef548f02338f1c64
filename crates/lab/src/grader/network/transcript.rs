//! Divides the bytes of one connection into messages, and pairs each with its reply, without knowing the protocol.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;

use super::super::timeline::{Exchange, Message, Timeline};
use super::Direction;

/// In other protocols than HTTP, chunks within this time are one message.
const MAX_CHUNK_GAP: Duration = Duration::from_millis(5);
/// A caller that closes its side sooner has only marked the end of its request, and still waits for the reply.
const MIN_PATIENCE: Duration = Duration::from_millis(30);
/// The part of a message that is kept. It has room for the headers and a few log entries.
const KEPT_BYTES: usize = 2000;

/// Identifies a message in the timeline.
#[derive(Clone, Copy)]
pub(crate) struct MessageRef {
    exchange: u64,
    is_reply: bool,
}

#[derive(Clone, Copy)]
struct LastChunk {
    place: MessageRef,
    direction: Direction,
    sent: Duration,
    is_http: bool,
}

pub(crate) struct Transcript {
    caller: usize,
    called: usize,
    timeline: Timeline,
    last: Mutex<Option<LastChunk>>,
    /// The time at which the caller closed its side.
    closed: OnceLock<Duration>,
}

impl Transcript {
    pub(crate) fn new(caller: usize, called: usize, timeline: Timeline) -> Self {
        Self { caller, called, timeline, last: Mutex::default(), closed: OnceLock::new() }
    }

    /// Whether these bytes of the caller begin an HTTP request after a response, so that they need nothing of the
    /// connection's past.
    pub(crate) fn is_next_request(&self, bytes: &[u8]) -> bool {
        begins_http(bytes)
            && self.last.lock().is_some_and(|last| last.direction == Direction::Reply && last.is_http)
    }

    pub(crate) fn note_sent(&self, direction: Direction, bytes: &[u8]) -> MessageRef {
        let sent = self.timeline.now();
        let bytes = &bytes[..bytes.len().min(KEPT_BYTES)];
        let mut last = self.last.lock();

        // The body of an HTTP message may follow its head at any time.
        let goes_on = |last: &LastChunk| {
            if last.is_http { !begins_http(bytes) } else { sent - last.sent < MAX_CHUNK_GAP }
        };
        if let Some(last) = last.as_mut().filter(|last| last.direction == direction && goes_on(last)) {
            last.sent = sent;
            self.change(last.place, |message| {
                message.bytes.extend(bytes.iter().take(KEPT_BYTES - message.bytes.len()));
            });
            return last.place;
        }

        let message = Message { sent, arrived: None, bytes: bytes.to_vec() };
        let place = match last.filter(|last| last.direction != direction && !last.place.is_reply) {
            Some(request) => {
                self.timeline.update(request.place.exchange, |exchange| exchange.reply = Some(message));
                MessageRef { is_reply: true, ..request.place }
            }
            None => {
                let exchange = match direction {
                    Direction::Call => self.timeline.note_request(self.caller, self.called, message),
                    Direction::Reply => self.timeline.note_request(self.called, self.caller, message),
                };
                MessageRef { exchange, is_reply: false }
            }
        };
        *last = Some(LastChunk { place, direction, sent, is_http: begins_http(bytes) });
        place
    }

    pub(crate) fn note_end_of_calls(&self) {
        self.closed.get_or_init(|| self.timeline.now());
    }

    /// A reply is lost if its caller has hung up while it was under way.
    pub(crate) fn note_arrival(&self, direction: Direction, place: MessageRef) {
        let (now, closed) =
            (self.timeline.now(), self.closed.get().filter(|_| direction == Direction::Reply));
        self.change(place, |message| {
            if closed.is_none_or(|at| *at < message.sent + MIN_PATIENCE) {
                message.arrived = Some(now);
            }
        });
    }

    fn change(&self, place: MessageRef, change: impl FnOnce(&mut Message)) {
        self.timeline.update(place.exchange, |Exchange { request, reply, .. }| {
            if let Some(message) = if place.is_reply { reply.as_mut() } else { Some(request) } {
                change(message);
            }
        });
    }
}

/// Whether the first line is that of a request or a response in HTTP/1.
fn begins_http(bytes: &[u8]) -> bool {
    let line = bytes.split(|byte| *byte == b'\r').next().unwrap_or_default();
    line.starts_with(b"HTTP/1.") || line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_late_body_belongs_to_its_head_and_a_reply_to_its_request() {
        let timeline = Timeline::new();
        let transcript = Transcript::new(0, 1, timeline.clone());
        for _ in 0..2 {
            for (direction, bytes) in [
                (Direction::Call, "POST /vote HTTP/1.1\r\n\r\n"),
                (Direction::Call, "{}"),
                (Direction::Reply, "HTTP/1.1 200 OK\r\n\r\n"),
                (Direction::Reply, "true"),
            ] {
                transcript.note_sent(direction, bytes.as_bytes());
                tokio::time::sleep(MAX_CHUNK_GAP * 10).await;
            }
        }

        let exchanges = timeline.take().exchanges;
        assert_eq!(exchanges.len(), 2);
        assert!(exchanges[1].request.bytes.ends_with(b"\r\n{}"));
        assert!(exchanges[1].reply.as_ref().is_some_and(|reply| reply.bytes.ends_with(b"\r\ntrue")));
    }
}
