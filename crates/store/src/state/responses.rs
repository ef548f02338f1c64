//! Idempotency keys: a command that a client retries takes effect once.
//!
//! A client that got no response cannot know whether its write was made. If the write has an
//! idempotency key, the client sends it again, to any member, with the same key. The state remembers
//! each key with the response to its command. For example:
//!
//! ```text
//! key k1: add 1 to n     applied: the response is 5
//! key k1: add 1 to n     a retry: the response is 5 again, and n stays 5
//! key k1: add 2 to n     refused: the key belongs to another command
//! ```
//!
//! Every response is stored, even a failed precondition or a missing lease. Otherwise
//! a late copy of the request could take effect after the client was told that it had failed. A
//! client that wants to try again uses a new key. Only two refusals are not remembered: a missing
//! permission and an alarm. They depend on the current state of the cluster, not on the command.
//!
//! A response is evicted after an hour on the lease clock, or when there are too many newer ones.
//! Memory holds only the hashes of keys and commands: about 100 bytes for each response. The responses
//! themselves are in the tail, and later in the database.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::apply::Applier;
use super::database::invalid;
use super::reply::Reply;
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{Command, Idempotency};
use bellwether_base::proto::peer;
use bellwether_base::types::Revision;

/// How long a response is remembered, in milliseconds on the lease clock: longer than any client retries a request.
pub(super) const RESPONSE_TTL_MS: u64 = if cfg!(test) { 10_000 } else { 3_600_000 };
/// The maximum number of stored responses: 28 a second for an hour. They take about 10 MB of memory.
pub(super) const MAX_RESPONSES: usize = if cfg!(test) { 20 } else { 100_000 };
/// The longest response that is stored, in bytes. Most have less than 50, but a response can have
/// values that were read or replaced. So all responses together take 400 MB of disk at most.
pub(super) const MAX_RESPONSE_BYTES: usize = if cfg!(test) { 200 } else { 4096 };
/// The maximum number of expired responses that one entry evicts, which bounds the time to apply it.
const MAX_EVICTIONS_PER_ENTRY: usize = if cfg!(test) { 3 } else { 1000 };

/// The beginning of a BLAKE3 hash.
type Digest = [u8; 16];
const DIGEST_BYTES: usize = size_of::<Digest>();

/// The fields of a stored response before the response itself. The state hash has these bytes, and not
/// the response: its encoding could differ between versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ResponseHeader {
    /// The hash of the caller and the key.
    key: Digest,
    /// The hash of the command.
    command: Digest,
    /// The lease clock when the command was applied.
    clock_ms: u64,
    /// The store's revision after the command.
    revision: Revision,
}

/// The size of an encoded [`ResponseHeader`].
pub(super) const HEAD_BYTES: usize = 2 * DIGEST_BYTES + 16;

impl ResponseHeader {
    pub(crate) fn decode(stored: &[u8]) -> io::Result<Self> {
        let corrupt = || invalid("a stored response cannot be decoded");
        let mut head = stored.get(..HEAD_BYTES).ok_or_else(corrupt)?;
        let (mut key, mut command) = (Digest::default(), Digest::default());
        head.copy_to_slice(&mut key);
        head.copy_to_slice(&mut command);
        Ok(Self { key, command, clock_ms: head.get_u64_le(), revision: head.get_u64_le() })
    }

    fn encode(&self, response: &peer::Reply) -> Bytes {
        let mut stored = BytesMut::with_capacity(HEAD_BYTES + response.encoded_len());
        stored.put_slice(&self.key);
        stored.put_slice(&self.command);
        stored.put_u64_le(self.clock_ms);
        stored.put_u64_le(self.revision);
        stored.put_slice(&response.encode_to_vec());
        stored.freeze()
    }
}

/// Decodes the reply in a stored response.
fn decode_response(stored: &[u8]) -> io::Result<Reply> {
    let response = stored.get(HEAD_BYTES..).and_then(|response| peer::Reply::decode(response).ok());
    let reply = response.and_then(|response| Reply::try_from(response).ok());
    reply.ok_or_else(|| invalid("a stored response cannot be decoded"))
}

/// The responses that one log entry added, and those that remain after it.
#[derive(Default)]
pub(super) struct ResponseChanges {
    /// Responses with lower numbers have been evicted.
    pub first: u64,
    /// The number of the next response.
    pub next: u64,
    pub added: Vec<(u64, Bytes)>,
}

#[derive(Clone, Copy)]
struct CacheEntry {
    command: Digest,
    number: u64,
}

/// The index of the responses. They are numbered in the order in which they were given.
#[derive(Default)]
pub(super) struct ResponseCache {
    by_key: BTreeMap<Digest, CacheEntry>,
    /// The keys, oldest first, and the lease clock at their commands.
    order: VecDeque<(Digest, u64)>,
    /// The number of the oldest response.
    first: u64,
    /// The responses since the last log entry ended.
    added: Vec<(u64, Bytes)>,
}

impl ResponseCache {
    /// Loads the responses of the database, which are in order.
    pub(crate) fn load(
        stored: impl IntoIterator<Item = io::Result<(u64, ResponseHeader)>>,
    ) -> io::Result<Self> {
        let mut loaded = Self::default();
        for response in stored {
            let (number, head) = response?;
            if loaded.order.is_empty() {
                loaded.first = number;
            }
            if number != loaded.next() {
                return Err(invalid(format!("the stored response {} is missing", loaded.next())));
            }
            loaded.insert(&head);
        }
        Ok(loaded)
    }

    fn next(&self) -> u64 {
        self.first + self.order.len() as u64
    }

    fn insert(&mut self, head: &ResponseHeader) {
        self.by_key.insert(head.key, CacheEntry { command: head.command, number: self.next() });
        self.order.push_back((head.key, head.clock_ms));
    }

    fn find(&self, key: &Digest, clock_ms: u64) -> Option<CacheEntry> {
        let known = self.by_key.get(key)?;
        let place = known.number.checked_sub(self.first)? as usize;
        let (_, at_ms) = self.order.get(place)?;
        (clock_ms.saturating_sub(*at_ms) < RESPONSE_TTL_MS).then_some(*known)
    }

    fn add(&mut self, head: &ResponseHeader, response: &peer::Reply) {
        if self.order.len() >= MAX_RESPONSES {
            self.evict_oldest();
        }
        self.added.push((self.next(), head.encode(response)));
        self.insert(head);
    }

    fn evict_oldest(&mut self) {
        let Some((key, _)) = self.order.pop_front() else { return };
        // The key may belong to a later response by now.
        if self.by_key.get(&key).is_some_and(|known| known.number == self.first) {
            self.by_key.remove(&key);
        }
        self.first += 1;
    }

    /// Evicts a bounded number of expired responses.
    pub(crate) fn evict_expired(&mut self, clock_ms: u64) {
        for _ in 0..MAX_EVICTIONS_PER_ENTRY {
            match self.order.front() {
                Some((_, at_ms)) if clock_ms.saturating_sub(*at_ms) >= RESPONSE_TTL_MS => self.evict_oldest(),
                _ => break,
            }
        }
    }

    /// The number of the oldest response.
    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    /// The changes of the current log entry.
    pub(crate) fn take_changes(&mut self) -> ResponseChanges {
        let added = std::mem::take(&mut self.added);
        ResponseChanges { first: self.first, next: self.next(), added }
    }
}

impl Applier<'_> {
    /// The response to a command whose key is known, or `None` if the command must be executed.
    pub(crate) fn cached_reply(&self, idempotency: &Idempotency) -> io::Result<Option<Reply>> {
        let Some((key, command)) = digests(idempotency) else {
            return Ok(Some(Reply::Refused {
                why: Refusal::Invalid("the idempotency key is malformed".into()),
            }));
        };
        let Some(known) = self.responses.find(&key, self.leases.clock_ms()) else { return Ok(None) };
        if known.command != command {
            return Ok(Some(Reply::Refused { why: Refusal::IdempotencyKeyReused }));
        }
        let place = self.responses.added.binary_search_by_key(&known.number, |(number, _)| *number);
        let in_tail = match place {
            Ok(place) => Some(&self.responses.added[place].1),
            Err(_) => self.tail.response(known.number),
        };
        let first = match in_tail {
            Some(stored) => decode_response(stored)?,
            None => self.view.response(known.number, decode_response)?,
        };
        Ok(Some(Reply::Replayed(Box::new(first))))
    }

    /// Executes a command whose key is not known, and remembers the response.
    pub(crate) fn execute_once(&mut self, idempotency: &Idempotency, command: &Command) -> io::Result<Reply> {
        // Every replica stores the whole response, not only the one that gives it to the client.
        let needs_replies = std::mem::replace(&mut self.needs_replies, true);
        let reply = self.execute_command(command)?;
        self.needs_replies = needs_replies;
        let Some((key, command)) = digests(idempotency) else { return Ok(reply) };
        let mut response = peer::Reply::from(reply.clone());
        let revision = self.revision;
        if response.encoded_len() > MAX_RESPONSE_BYTES {
            response = Reply::Refused { why: Refusal::AnswerTooLong { revision } }.into();
        }
        let clock_ms = self.leases.clock_ms();
        self.responses.add(&ResponseHeader { key, command, clock_ms, revision }, &response);
        Ok(reply)
    }
}

fn digests(idempotency: &Idempotency) -> Option<(Digest, Digest)> {
    let Idempotency { key, command } = idempotency;
    Some((key[..].try_into().ok()?, command[..].try_into().ok()?))
}
