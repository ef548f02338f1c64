//! Idempotency keys: a command that a client repeats takes effect once.
//!
//! A client that got no answer cannot know whether its write was made. If the write has an
//! idempotency key, the client sends it again, to any member, with the same key. The state remembers
//! each key with the answer to its command. For example:
//!
//! ```text
//! key k1: add 1 to n     applied: the answer is 5
//! key k1: add 1 to n     a repetition: the answer is 5 again, and n stays 5
//! key k1: add 2 to n     refused: the key belongs to another command
//! ```
//!
//! All answers of a command are remembered, also a failed precondition or a missing lease. Otherwise
//! a late copy of the request could take effect after the client was told that it had failed. A
//! client that wants to try again uses a new key. Only two refusals are not remembered: a missing
//! permission and an alarm. They concern the moment, and not the command.
//!
//! An answer is forgotten after an hour on the lease clock, or when there are too many newer ones.
//! Memory holds only the hashes of keys and commands: about 100 bytes for each answer. The answers
//! themselves are in the tail, and later in the table.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;

use super::apply::Applying;
use super::reply::Reply;
use super::table::invalid;
use bellwether_base::error::Refusal;
use bellwether_base::proto::log::{Command, Idempotency};
use bellwether_base::proto::peer;
use bellwether_base::types::Revision;

/// How long an answer is remembered, in milliseconds on the lease clock: longer than any client
/// repeats a request.
pub(super) const REMEMBERED_MS: u64 = if cfg!(test) { 10_000 } else { 3_600_000 };
/// The most answers that are remembered: 28 a second for an hour. They take about 10 MB of memory.
pub(super) const MOST_ANSWERS: usize = if cfg!(test) { 20 } else { 100_000 };
/// The longest answer that is stored, in bytes. Most have less than 50, but an answer can have
/// values that were read or replaced. So all answers together take 400 MB of disk at most.
pub(super) const MOST_ANSWER_BYTES: usize = if cfg!(test) { 200 } else { 4096 };
/// The most answers that one entry forgets because of their age, so that no entry takes long.
const FORGOTTEN_AN_ENTRY: usize = if cfg!(test) { 3 } else { 1000 };

/// The beginning of a BLAKE3 hash.
type Digest = [u8; 16];
const DIGEST_BYTES: usize = size_of::<Digest>();

/// The fields of a stored answer before the answer itself. The state hash has these bytes, and not
/// the answer: its encoding could differ between versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AnswerHead {
    /// The hash of the caller and the key.
    key: Digest,
    /// The hash of the command.
    command: Digest,
    /// The lease clock when the command was applied.
    clock_ms: u64,
    /// The store's revision after the command.
    revision: Revision,
}

/// The size of an encoded [`AnswerHead`].
pub(super) const HEAD_BYTES: usize = 2 * DIGEST_BYTES + 16;

impl AnswerHead {
    pub fn decode(stored: &[u8]) -> io::Result<Self> {
        let damaged = || invalid("a stored answer cannot be decoded");
        let mut head = stored.get(..HEAD_BYTES).ok_or_else(damaged)?;
        let (mut key, mut command) = (Digest::default(), Digest::default());
        head.copy_to_slice(&mut key);
        head.copy_to_slice(&mut command);
        Ok(Self { key, command, clock_ms: head.get_u64_le(), revision: head.get_u64_le() })
    }

    fn encode(&self, answer: &peer::Reply) -> Bytes {
        let mut stored = BytesMut::with_capacity(HEAD_BYTES + answer.encoded_len());
        stored.put_slice(&self.key);
        stored.put_slice(&self.command);
        stored.put_u64_le(self.clock_ms);
        stored.put_u64_le(self.revision);
        stored.put_slice(&answer.encode_to_vec());
        stored.freeze()
    }
}

/// Takes the answer from a stored one.
fn answer_of(stored: &[u8]) -> io::Result<Reply> {
    let answer = stored.get(HEAD_BYTES..).and_then(|answer| peer::Reply::decode(answer).ok());
    let reply = answer.and_then(|answer| Reply::try_from(answer).ok());
    reply.ok_or_else(|| invalid("a stored answer cannot be decoded"))
}

/// The answers that one log entry added, and those that remain after it.
#[derive(Default)]
pub(super) struct AnswerChanges {
    /// Answers with lower numbers are forgotten.
    pub first: u64,
    /// The number of the next answer.
    pub next: u64,
    pub added: Vec<(u64, Bytes)>,
}

#[derive(Clone, Copy)]
struct Known {
    command: Digest,
    number: u64,
}

/// The index of the answers. They are numbered in the order in which they were given.
#[derive(Default)]
pub(super) struct Answers {
    by_key: BTreeMap<Digest, Known>,
    /// The keys, oldest first, and the lease clock at their commands.
    order: VecDeque<(Digest, u64)>,
    /// The number of the oldest answer.
    first: u64,
    /// The answers since the last log entry ended.
    added: Vec<(u64, Bytes)>,
}

impl Answers {
    /// Loads the answers of the table, which are in order.
    pub fn load(stored: impl IntoIterator<Item = io::Result<(u64, AnswerHead)>>) -> io::Result<Self> {
        let mut loaded = Self::default();
        for answer in stored {
            let (number, head) = answer?;
            if loaded.order.is_empty() {
                loaded.first = number;
            }
            if number != loaded.next() {
                return Err(invalid(format!("the stored answer {} is missing", loaded.next())));
            }
            loaded.insert(&head);
        }
        Ok(loaded)
    }

    fn next(&self) -> u64 {
        self.first + self.order.len() as u64
    }

    fn insert(&mut self, head: &AnswerHead) {
        self.by_key.insert(head.key, Known { command: head.command, number: self.next() });
        self.order.push_back((head.key, head.clock_ms));
    }

    fn find(&self, key: &Digest, clock_ms: u64) -> Option<Known> {
        let known = self.by_key.get(key)?;
        let place = known.number.checked_sub(self.first)? as usize;
        let (_, at_ms) = self.order.get(place)?;
        (clock_ms.saturating_sub(*at_ms) < REMEMBERED_MS).then_some(*known)
    }

    fn add(&mut self, head: &AnswerHead, answer: &peer::Reply) {
        if self.order.len() >= MOST_ANSWERS {
            self.forget_first();
        }
        self.added.push((self.next(), head.encode(answer)));
        self.insert(head);
    }

    fn forget_first(&mut self) {
        let Some((key, _)) = self.order.pop_front() else { return };
        // The key may belong to a later answer by now.
        if self.by_key.get(&key).is_some_and(|known| known.number == self.first) {
            self.by_key.remove(&key);
        }
        self.first += 1;
    }

    /// Forgets some of the answers that are too old.
    pub fn forget_old(&mut self, clock_ms: u64) {
        for _ in 0..FORGOTTEN_AN_ENTRY {
            match self.order.front() {
                Some((_, at_ms)) if clock_ms.saturating_sub(*at_ms) >= REMEMBERED_MS => self.forget_first(),
                _ => break,
            }
        }
    }

    /// The number of the oldest answer.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// The changes of the current log entry.
    pub fn take_changes(&mut self) -> AnswerChanges {
        let added = std::mem::take(&mut self.added);
        AnswerChanges { first: self.first, next: self.next(), added }
    }
}

impl Applying<'_> {
    /// The answer to a command whose key is known, or `None` if the command must be carried out.
    pub fn answer_again(&self, idempotency: &Idempotency) -> io::Result<Option<Reply>> {
        let Some((key, command)) = digests(idempotency) else {
            return Ok(Some(Reply::Refused { why: Refusal::Invalid("this is no idempotency key".into()) }));
        };
        let Some(known) = self.answers.find(&key, self.leases.clock_ms()) else { return Ok(None) };
        if known.command != command {
            return Ok(Some(Reply::Refused { why: Refusal::IdempotencyKeyReused }));
        }
        let place = self.answers.added.binary_search_by_key(&known.number, |(number, _)| *number);
        let in_tail = match place {
            Ok(place) => Some(&self.answers.added[place].1),
            Err(_) => self.tail.answer(known.number),
        };
        let first = match in_tail {
            Some(stored) => answer_of(stored)?,
            None => self.view.answer(known.number, answer_of)?,
        };
        Ok(Some(Reply::Replayed(Box::new(first))))
    }

    /// Executes a command whose key is not known, and remembers the answer.
    pub fn execute_once(&mut self, idempotency: &Idempotency, command: &Command) -> io::Result<Reply> {
        // Every replica stores the whole answer, not only the one that gives it to the client.
        let answering = std::mem::replace(&mut self.answering, true);
        let reply = self.execute_command(command)?;
        self.answering = answering;
        let Some((key, command)) = digests(idempotency) else { return Ok(reply) };
        let mut answer = peer::Reply::from(reply.clone());
        let revision = self.revision;
        if answer.encoded_len() > MOST_ANSWER_BYTES {
            answer = Reply::Refused { why: Refusal::AnswerTooLong { revision } }.into();
        }
        let clock_ms = self.leases.clock_ms();
        self.answers.add(&AnswerHead { key, command, clock_ms, revision }, &answer);
        Ok(reply)
    }
}

fn digests(idempotency: &Idempotency) -> Option<(Digest, Digest)> {
    let Idempotency { key, command } = idempotency;
    Some((key[..].try_into().ok()?, command[..].try_into().ok()?))
}
