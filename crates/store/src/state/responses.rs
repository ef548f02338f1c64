//! The index of the stored responses to commands with idempotency keys.
//!
//! A response is evicted after an hour on the lease clock, or when there are too many newer ones.
//! Memory holds only the hashes of keys and commands: about 100 bytes for each response. The responses
//! themselves are in the tail, and later in the database.

use std::collections::{BTreeMap, VecDeque};
use std::io;

use bytes::Bytes;

use crate::model::{Digest, ResponseHeader};
use bellwether_base::error::invalid;
use bellwether_base::proto::peer;

/// How long a response is remembered, in milliseconds on the lease clock: longer than any client retries a request.
pub(crate) const RESPONSE_TTL_MS: u64 = if cfg!(test) { 10_000 } else { 3_600_000 };
/// The maximum number of stored responses: 28 a second for an hour. They take about 10 MB of memory.
pub(crate) const MAX_RESPONSES: usize = if cfg!(test) { 20 } else { 100_000 };
/// The maximum number of expired responses that one entry evicts, which bounds the time to apply it.
const MAX_EVICTIONS_PER_ENTRY: usize = if cfg!(test) { 3 } else { 1000 };

/// The responses that one log entry added, and those that remain after it.
#[derive(Default)]
pub(crate) struct ResponseChanges {
    /// Responses with lower numbers have been evicted.
    pub first: u64,
    /// The number of the next response.
    pub next: u64,
    pub added: Vec<(u64, Bytes)>,
}

#[derive(Clone, Copy)]
pub(crate) struct CacheEntry {
    pub command: Digest,
    pub number: u64,
}

/// The index of the responses. They are numbered in the order in which they were given.
#[derive(Default)]
pub(crate) struct ResponseCache {
    by_key: BTreeMap<Digest, CacheEntry>,
    /// The keys, oldest first, and the lease clock at their commands.
    order: VecDeque<(Digest, u64)>,
    /// The number of the oldest response.
    first: u64,
    /// The responses since the last log entry ended.
    pub added: Vec<(u64, Bytes)>,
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

    pub(crate) fn find(&self, key: &Digest, clock_ms: u64) -> Option<CacheEntry> {
        let known = self.by_key.get(key)?;
        let place = known.number.checked_sub(self.first)? as usize;
        let (_, at_ms) = self.order.get(place)?;
        (clock_ms.saturating_sub(*at_ms) < RESPONSE_TTL_MS).then_some(*known)
    }

    pub(crate) fn add(&mut self, head: &ResponseHeader, response: &peer::Reply) {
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
    pub(super) fn take_changes(&mut self) -> ResponseChanges {
        let added = std::mem::take(&mut self.added);
        ResponseChanges { first: self.first, next: self.next(), added }
    }
}
