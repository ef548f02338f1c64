//! Reads the frames of an HTTP/2 client before the h2 crate does, for two things that h2 leaves open, and
//! for [`probes`](super::probes).
//!
//! **Floods.** Every PING and SETTINGS frame has to be answered, and h2 answers them without an end.
//! A client may send many while it receives data, to measure the connection. Without data they are a
//! flood, and end the connection.
//!
//! **Invalid authorities.** etcd's Go client 3.5.0 sends `:authority: #initially=[...]` with every
//! call, and etcdctl 3.4 sends a whole URL. Go's servers accept that; h2 refuses the request. Here
//! such a field is renamed to `host`, which h2 does not check:
//!
//! ```text
//! 83 86 45 .. 41 9a ff a6 ..    :method :scheme :path  :authority  #in...
//! 83 86 45 .. 66 9a ff a6 ..    :method :scheme :path  host        #in...
//! ```
//!
//! Both names are in HPACK's static table, so only one byte changes, and both ends keep the same fields in
//! the same places of their dynamic tables. `host` is shorter, so h2 may at most keep fields that the client
//! has dropped and no longer refers to.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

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

/// HPACK bytes: a literal field that enters the dynamic table, named by its index in the static table.
const AUTHORITY: u8 = 0x40 | 1;
const HOST: u8 = 0x40 | 38;

/// The state of the current frame, and the count of control frames.
#[derive(Default)]
pub struct Frames {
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
    pub fn read(&mut self, mut bytes: &mut [u8]) -> io::Result<()> {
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
    pub fn wrote(&mut self, bytes: usize) -> bool {
        self.written_since = self.written_since.saturating_add(bytes);
        self.probes.wrote(bytes)
    }

    /// Returns true if the probe that was held back must be the next frame that h2 reads.
    pub fn take_due_probe(&mut self) -> bool {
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

/// Finds the fourth field of a header block. If it is the authority, the other pseudo-headers came before it
/// (RFC 9113, section 8.3), so that an ordinary field may stand in its place. Go's clients write them in
/// that order.
#[derive(Default)]
struct Fields {
    next: Next,
    /// The number of fields before the next one.
    before: usize,
    /// The client has sent an invalid authority. It may send one again, split over two reads.
    is_invalid: bool,
}

#[derive(Clone, Copy, Default)]
enum Next {
    Field,
    Length,
    Value(usize),
    /// The rest of a field's index that takes several bytes. After some seventy calls with a deadline each, the
    /// path has such an index.
    Index,
    /// The rest of this header block does not matter, or has a form that Go's clients do not use.
    #[default]
    Nothing,
}

impl Fields {
    fn begin(&mut self, is_header_block: bool) {
        self.before = 0;
        self.next = if is_header_block { Next::Field } else { Next::Nothing };
    }

    fn read(&mut self, bytes: &mut [u8]) {
        let mut at = 0;
        while at < bytes.len() {
            let byte = bytes[at];
            self.next = match self.next {
                Next::Nothing => return,
                Next::Field if self.before == 3 => {
                    if byte == AUTHORITY {
                        self.is_invalid |= begins_invalid(&bytes[at + 1..]);
                        bytes[at] = if self.is_invalid { HOST } else { AUTHORITY };
                    }
                    Next::Nothing
                }
                Next::Field => {
                    self.before += 1;
                    after_name(byte)
                }
                Next::Index if byte & 0x80 == 0 => Next::Field,
                Next::Index => Next::Index,
                // A length of 127 or more takes several bytes.
                Next::Length if byte & 0x7f == 0x7f => Next::Nothing,
                Next::Length => Next::value(usize::from(byte & 0x7f)),
                Next::Value(left) => {
                    let skipped = left.min(bytes.len() - at);
                    at += skipped - 1;
                    Next::value(left - skipped)
                }
            };
            at += 1;
        }
    }
}

impl Next {
    fn value(left: usize) -> Self {
        if left == 0 { Next::Field } else { Next::Value(left) }
    }
}

/// The part that follows the first byte of a field (RFC 7541, section 6).
fn after_name(first: u8) -> Next {
    match first {
        0xff => Next::Index,
        0x80.. => Next::Field,
        // A literal whose name is in one of the tables.
        0x41..=0x7e | 0x01..=0x0e | 0x11..=0x1e => Next::Length,
        _ => Next::Nothing,
    }
}

/// Whether a value (its length, then itself) is empty or begins with `#` or `htt`, with or without HPACK's
/// Huffman code.
fn begins_invalid(value: &[u8]) -> bool {
    match value {
        [0x00 | 0x80, ..] => true,
        [0x80..=0xff, text @ ..] => text.starts_with(&[0xff]) || text.starts_with(&[0x9d, 0x29]),
        [_, text @ ..] => text.starts_with(b"#") || text.starts_with(b"htt"),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVALID: &[u8] = &[0x83, 0x9d, 0x29, 0xae];
    const VALID: &[u8] = &[0x83, 0xa0, 0xe4, 0x1d];

    /// A HEADERS frame as Go's gRPC client writes it: the path is a literal, the fourth field the authority.
    fn request(authority: &[u8]) -> Vec<u8> {
        let block =
            [&[0x83, 0x86, 0x45, 0x02, 0x60, 0xd5, AUTHORITY], authority, &[0x5f, 0x01, 0x41]].concat();
        let head = [0, 0, block.len() as u8, HEADERS, 4, 0, 0, 0, 1];
        [&head[..], &block].concat()
    }

    #[test]
    fn the_path_may_have_a_large_index() {
        // Field 127 + 2, then field 127 + 128.
        for index in [&[0xff, 0x02][..], &[0xff, 0x80, 0x01]] {
            let block = [&[0x83, 0x86], index, &[AUTHORITY], INVALID].concat();
            let head = [0, 0, block.len() as u8, HEADERS, 4, 0, 0, 0, 1];
            let sent = [&head[..], &block].concat();
            let name = sent.len() - INVALID.len() - 1;
            assert_eq!(read(&mut Frames::default(), &sent)[name], HOST, "{index:x?}");
        }
    }

    fn read(frames: &mut Frames, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        frames.read(&mut bytes).expect("no flood");
        bytes
    }

    fn with_host(authority: &[u8]) -> Vec<u8> {
        let mut expected = request(authority);
        let name = expected.iter().position(|byte| *byte == AUTHORITY).expect("the authority's name");
        expected[name] = HOST;
        expected
    }

    #[test]
    fn an_invalid_authority_becomes_the_host() {
        let mut frames = Frames::default();
        assert_eq!(read(&mut frames, &request(VALID)), request(VALID));
        assert_eq!(read(&mut frames, &request(INVALID)), with_host(INVALID));
    }

    #[test]
    fn frames_may_be_split_anywhere_once_an_authority_was_invalid() {
        let both = [request(INVALID), vec![0, 0, 3, 0, 0, 0, 0, 0, 1, 1, 2, 3], request(INVALID)].concat();
        let expected =
            [with_host(INVALID), both[request(INVALID).len()..][..12].to_vec(), with_host(INVALID)];
        for split in request(INVALID).len()..both.len() {
            let mut frames = Frames::default();
            let read = [read(&mut frames, &both[..split]), read(&mut frames, &both[split..])].concat();
            assert_eq!(read, expected.concat(), "split after {split} bytes");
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
