//! Draws sequences: mostly requests that clients really send, often at the limits, and sometimes invalid.
//!
//! There are only a few keys and leases, so that operations affect each other: most deletes find a key, and
//! most transactions compare an existing key. Invalid values are drawn for each field separately. So a
//! request may be invalid in several ways at once, which also reveals the order of the checks.

mod kv;
mod lease;
mod users;
mod watch;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::op::{EtcdRequest, Op, Sequence};
use super::proto::*;
use super::speaker::{OTHERS, ROOT};
use super::symbols::{BASE, CHOSEN, OLDEST};
use super::users::UsersRequest;

/// The number of operations in a sequence: enough for a history, and few enough to read.
const LEAST_OPS: usize = 4;
const MOST_OPS: usize = 36;
/// One sequence in this many has watches.
const WATCHING: u32 = 2;
/// One sequence in this many has authentication turned on.
const GUARDED: u32 = 3;
/// In such a sequence, one request in this many is about users.
const ABOUT_USERS: u32 = 6;
/// One request in this many goes through the JSON gateway.
const OVER_JSON: u32 = 4;
/// The keys include prefixes of each other, a zero byte, and the greatest byte.
const KEYS: [&[u8]; 7] = [b"a", b"aa", b"ab", b"b", b"b\0", b"c", b"\xff"];
/// The number of revisions after the beginning to which requests refer.
const REVISIONS: i64 = 16;
const FAR_FUTURE: i64 = 1 << 40;
/// The number of leases whose ids clients choose.
const LEASES: i64 = 4;
/// An id that is never granted.
const UNKNOWN_LEASE: i64 = 77;

pub struct Generator {
    rng: SmallRng,
    watching: bool,
    guarded: bool,
    /// True from the first watch on. After that, the users do not change: if a user loses a permission,
    /// Bellwether ends the user's watch, and etcd continues it.
    watched: bool,
    /// The revisions of requested compactions. No watch begins there, because such watches are known to
    /// differ.
    compacted: Vec<i64>,
    /// True if the current transaction has deleted all keys from some key on.
    deleted_the_rest: bool,
}

/// The sequence of a seed, which is always the same.
pub fn sequence(seed: u64) -> Sequence {
    let mut rng = SmallRng::seed_from_u64(seed);
    let watching = rng.random_ratio(1, WATCHING);
    let guarded = rng.random_ratio(1, GUARDED);
    let mut generator =
        Generator { rng, watching, guarded, watched: false, compacted: vec![BASE], deleted_the_rest: false };
    let length = generator.rng.random_range(LEAST_OPS..=MOST_OPS);
    let founding = if guarded { generator.founding() } else { vec![] };
    let begin = founding.len();
    let mut ops: Vec<Op> = founding.into_iter().map(Op::of).collect();
    while ops.len() < begin + length {
        let node = generator.rng.random_range(0..3);
        let over_json = generator.once_in(OVER_JSON);
        let who = if guarded { generator.speaker() } else { None };
        ops.extend(generator.actions().into_iter().map(|action| Op { node, over_json, who, action }));
    }
    Sequence { seed, ops: ops.into_iter().enumerate().collect() }
}

impl Generator {
    /// Generates one action, or several that belong together.
    fn actions(&mut self) -> Vec<EtcdRequest> {
        if self.guarded && !self.watched && self.once_in(ABOUT_USERS) {
            return vec![self.change_of_users()];
        }
        match self.rng.random_range(0..100) {
            0..25 => vec![EtcdRequest::Put(self.put())],
            25..43 => vec![EtcdRequest::Range(self.range())],
            43..52 => vec![EtcdRequest::DeleteRange(self.delete())],
            52..72 => vec![EtcdRequest::Txn(self.txn(0))],
            72..75 => vec![EtcdRequest::Compact(self.compact())],
            75..86 => self.lease_actions(),
            _ if self.watching => {
                self.watched = true;
                vec![EtcdRequest::Watch(self.watch())]
            }
            86..94 => vec![EtcdRequest::Put(self.put())],
            _ => vec![EtcdRequest::Range(self.range())],
        }
    }

    /// Returns true once in this many times on average.
    fn once_in(&mut self, times: u32) -> bool {
        self.rng.random_ratio(1, times)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn key(&mut self) -> Bytes {
        if self.once_in(40) { Bytes::new() } else { Bytes::from_static(self.one_of(&KEYS)) }
    }

    /// A key, and the end of a range that begins there.
    ///
    /// If a range ends before it begins, the systems are known to check its permissions differently. So with
    /// authentication, such a range becomes a single key.
    fn keys(&mut self) -> (Bytes, Bytes) {
        let (key, end) = (self.key(), self.range_end());
        let is_backward = end != b"\0".as_slice() && end <= key;
        (key, if self.guarded && is_backward { Bytes::new() } else { end })
    }

    /// The end of a range: one key, all keys from it on, or up to another key, which may be smaller.
    fn range_end(&mut self) -> Bytes {
        match self.rng.random_range(0..10) {
            0..4 => Bytes::new(),
            4..6 => Bytes::from_static(b"\0"),
            _ => Bytes::from_static(self.one_of(&KEYS)),
        }
    }

    fn value(&mut self) -> Bytes {
        Bytes::from_static(self.one_of(&[b"1".as_slice(), b"2", b"10", b"", b"\x00\xff"]))
    }

    /// A revision that is compacted, belongs to the sequence, or does not exist yet.
    fn revision(&mut self) -> i64 {
        match self.rng.random_range(0..30) {
            0 => FAR_FUTURE,
            1 => -1,
            2 => OLDEST,
            _ => self.rng.random_range(BASE - 1..BASE + REVISIONS),
        }
    }

    fn revision_once_in(&mut self, times: u32) -> i64 {
        if self.once_in(times) { self.revision() } else { 0 }
    }

    /// The id of a lease that the client chose, that the server chose, or that does not exist.
    fn lease(&mut self) -> i64 {
        match self.rng.random_range(0..12) {
            0 => UNKNOWN_LEASE,
            1..3 => CHOSEN + self.rng.random_range(0..2),
            _ => self.rng.random_range(1..=LEASES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_a_sequence() {
        let draw = |seed| sequence(seed).ops;
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    #[test]
    fn every_kind_of_operation_is_drawn() {
        let all: std::collections::BTreeSet<_> =
            (0..200).flat_map(|seed| sequence(seed).ops).map(|(_, op)| op.action.kind()).collect();
        // The action `Settle` is never drawn.
        assert_eq!(all.len(), 13, "{all:?}");
    }
}
