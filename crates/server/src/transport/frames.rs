//! Reads the frames of an HTTP/2 client before the h2 crate does, to end floods, and for
//! [`authority`](super::authority) and [`probes`](super::probes).
//!
//! Every PING and SETTINGS frame has to be answered, and h2 answers them without an end.
//! A client may send many while it receives data, to measure the connection. Without data they are a
//! flood, and end the connection.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::authority::Fields;
use super::probes::Probes;

/// PING and SETTINGS frames that a client may send within [`CONTROL_PERIOD`] while it receives nothing
/// else. A client that measures the connection sends one for each round trip.
const MAX_CONTROL_FRAMES: usize = 10_000;
const CONTROL_PERIOD: Duration = Duration::from_secs(10);
/// The size of the longest acknowledgement of such a frame.
const ANSWER_BYTES: usize = 17;
/// Bytes of acknowledgements that may be in a buffer while the frames are counted.
const BUFFERED_BYTES: usize = 64 << 10;

const HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const ACK: u8 = 0x1;
const END_HEADERS: u8 = 0x4;
const PADDED_OR_PRIORITY: u8 = 0x28;

/// The state of the current frame, and the count of control frames.
#[derive(Default)]
pub(crate) struct Frames {
    head: [u8; HEAD_BYTES],
    head_read: usize,
    /// Bytes of the payload that have not arrived yet.
    payload_left: usize,
    fields: Fields,
    control_frames: usize,
    counting_since: Option<Instant>,
    written_since: usize,
    probes: Probes,
}

impl Frames {
    /// Inspects bytes that have arrived, and may rewrite them. An error ends the connection.
    pub(crate) fn read(&mut self, mut bytes: &mut [u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.has_room_for_ping() {
                self.probes.read(bytes);
            }
            let wanted = if self.payload_left > 0 { self.payload_left } else { HEAD_BYTES - self.head_read };
            let (part, rest) = bytes.split_at_mut(wanted.min(bytes.len()));
            if self.payload_left > 0 {
                self.fields.read(part);
                self.payload_left -= part.len();
            } else {
                self.head[self.head_read..][..part.len()].copy_from_slice(part);
                self.head_read += part.len();
                if self.head_read == HEAD_BYTES {
                    self.begin_payload()?;
                }
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Counts bytes that were sent to the client. Returns true if they have made a probe due.
    pub(crate) fn wrote(&mut self, bytes: usize) -> bool {
        self.written_since = self.written_since.saturating_add(bytes);
        self.probes.wrote(bytes)
    }

    /// Returns true if the probe that was held back must be the next frame that h2 reads.
    pub(crate) fn take_due_probe(&mut self) -> bool {
        self.has_room_for_ping() && self.probes.take_due()
    }

    /// Whether a frame has just ended, and no header block is open (RFC 9113, section 4.3).
    fn has_room_for_ping(&self) -> bool {
        let [_, _, _, kind, flags, ..] = self.head;
        let is_in_block = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
        self.head_read == 0 && self.payload_left == 0 && !is_in_block
    }

    fn begin_payload(&mut self) -> io::Result<()> {
        let [a, b, c, kind, flags, ..] = self.head;
        self.head_read = 0;
        self.payload_left = u32::from_be_bytes([0, a, b, c]) as usize;
        self.fields.begin(kind == HEADERS && flags & PADDED_OR_PRIORITY == 0);
        if matches!(kind, SETTINGS | PING) && flags & ACK == 0 { self.count() } else { Ok(()) }
    }

    fn count(&mut self) -> io::Result<()> {
        let is_recent = self.counting_since.is_some_and(|since| since.elapsed() < CONTROL_PERIOD);
        let receives_data = self.written_since > self.control_frames * ANSWER_BYTES + BUFFERED_BYTES;
        if !is_recent || receives_data {
            (self.control_frames, self.written_since) = (0, 0);
            self.counting_since = Some(Instant::now());
        }
        self.control_frames += 1;
        if self.control_frames > MAX_CONTROL_FRAMES {
            return Err(io::Error::other("too many PING and SETTINGS frames"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_header_blocks_are_repaired_wherever_the_frames_are_split() {
        let frame = |kind, authority: &str| {
            let head = [0, 0, 2 + authority.len() as u8, kind, END_HEADERS, 0, 0, 0, 1];
            [&head[..], &[0x41, authority.len() as u8], authority.as_bytes()].concat()
        };
        let frames =
            |authority| [frame(HEADERS, authority), frame(0, "a:1:2"), frame(HEADERS, authority)].concat();

        for split in 0..frames("a:1:2").len() {
            let (mut reader, mut bytes) = (Frames::default(), frames("a:1:2"));
            let (first, second) = bytes.split_at_mut(split);
            reader.read(first).and_then(|()| reader.read(second)).expect("no flood");
            assert_eq!(bytes, frames("a:1--"), "split after {split} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_control_frames_without_data_are_a_flood() {
        let ping = [0, 0, 8, PING, 0, 0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 7, 8];
        // The bytes that each client receives for a ping, and the time that it waits after the ping.
        let measures = (1000, Duration::ZERO);
        let is_slow = (ANSWER_BYTES, CONTROL_PERIOD / 5000);
        let floods = (ANSWER_BYTES, Duration::ZERO);
        for ((received, wait), may) in [(measures, true), (is_slow, true), (floods, false)] {
            let mut frames = Frames::default();
            let mut result = Ok(());
            for _ in 0..2 * MAX_CONTROL_FRAMES {
                result = result.and(frames.read(&mut ping.clone()));
                frames.wrote(received);
                tokio::time::advance(wait).await;
            }
            assert_eq!(result.is_ok(), may, "{received} bytes a ping, {wait:?} between them");
        }
    }
}
