//! Checks what clients observe of leases, locks, elections, retried writes and transactions.
//!
//! The history contains only definite responses. A request without one may or may not have taken effect, so each
//! rule must hold whatever such requests did. Most rules name two responses that cannot both be right.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use crate::{Revision, ValueId};

/// A response, with the times at which its request was sent and its reply had arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub began: Duration,
    pub ended: Duration,
    pub fact: Fact,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    Lock,
    Election,
}

/// The number of an account, and the revision of its last write, or 0.
pub type AccountAt = (usize, Revision);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// A lease was granted or renewed. No client revokes these leases.
    Renewed {
        lease: u64,
        ttl: Duration,
    },
    /// A linearizable read found the lease, or a key that has it.
    Alive {
        lease: u64,
    },
    /// The lease, or a key that had it, is gone.
    Ended {
        lease: u64,
    },
    /// A new contender got this fencing token, when the store was at this revision.
    Acquired {
        queue: Queue,
        token: Revision,
        revision: Revision,
    },
    /// A write was made on the condition that the waiter key with this token still exists.
    Guarded {
        queue: Queue,
        token: Revision,
        revision: Revision,
    },
    Proclaimed {
        token: Revision,
        revision: Revision,
        value: ValueId,
    },
    /// The leader of the election, with the revision of its value.
    Leader {
        token: Revision,
        revision: Revision,
        value: ValueId,
    },
    NoLeader {
        revision: Revision,
    },
    /// The response to the nth addition of 1. The client retries each with its idempotency key until it is answered.
    Counted {
        nth: u64,
        sum: u64,
    },
    /// The balances of all accounts, which began at 0, as one transaction has read them.
    Balances(Vec<i64>),
    /// A transaction moved an amount between two accounts, on the condition that both were at these revisions.
    Transferred([AccountAt; 2]),
}

/// A violated guarantee, and the responses that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contradiction {
    pub guarantee: &'static str,
    pub answers: Vec<Observation>,
}

impl Display for Contradiction {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "broken promise: {}", self.guarantee)?;
        self.answers
            .iter()
            .try_for_each(|it| write!(f, "\n  {:?} to {:?}: {:?}", it.began, it.ended, it.fact))
    }
}

/// Compares each response with each other one, which is quick enough for some thousands.
pub fn check_coordination(history: &[Observation]) -> Result<(), Contradiction> {
    for (i, one) in history.iter().enumerate() {
        if let Some(guarantee) = broken_by(&one.fact) {
            return Err(Contradiction { guarantee, answers: vec![one.clone()] });
        }
        for (_, other) in history.iter().enumerate().filter(|(j, _)| i != *j) {
            if let Some(guarantee) = broken_by_both(one, other) {
                return Err(Contradiction { guarantee, answers: vec![one.clone(), other.clone()] });
            }
        }
    }
    Ok(())
}

fn broken_by(fact: &Fact) -> Option<&'static str> {
    match fact {
        Fact::Counted { nth, sum } if nth != sum => Some("a repeated write takes effect once"),
        Fact::Balances(all) if all.iter().sum::<i64>() != 0 => Some("a transaction is applied as a whole"),
        _ => None,
    }
}

/// Each pair is tried in both orders.
fn broken_by_both(one: &Observation, other: &Observation) -> Option<&'static str> {
    use Fact::*;
    let is_earlier = one.ended < other.began;
    let (is_broken, guarantee) = match (&one.fact, &other.fact) {
        (Renewed { lease, ttl }, Ended { lease: same }) if lease == same => {
            // The cluster cannot have renewed it before the request was sent.
            (other.ended < one.began + *ttl, "a lease lives for its time after each renewal")
        }
        (Ended { lease }, Alive { lease: same } | Renewed { lease: same, .. }) if lease == same => {
            (is_earlier, "a lease ends once, together with its keys")
        }
        (Acquired { queue, token, .. }, Acquired { queue: same, token: next, .. }) if queue == same => {
            (token == next || (is_earlier && token > next), "fencing tokens increase")
        }
        (Acquired { queue, token, revision }, write) if guarded(write).is_some_and(|it| it.0 == *queue) => {
            let is_late = |(_, holder, written)| holder < *token && written > *revision;
            (guarded(write).is_some_and(is_late), "a lock has one holder at a time")
        }
        (Proclaimed { revision, value, .. }, Leader { revision: same, value: seen, .. })
            if revision == same =>
        {
            (value != seen, "an election shows the value that its leader has proclaimed")
        }
        (known, Leader { token, revision, .. }) => {
            let is_older = leadership(known).is_some_and(|known| (*token, *revision) < known);
            (is_earlier && is_older, "an election shows its newest leader and value")
        }
        (known, NoLeader { revision }) => {
            let is_older = leadership(known).is_some_and(|(_, known)| *revision < known);
            (is_earlier && is_older, "an election shows its newest leader and value")
        }
        (Transferred(replaced), Transferred(also)) => {
            (replaced.iter().any(|account| also.contains(account)), "all conditions of a transaction hold")
        }
        _ => return None,
    };
    is_broken.then_some(guarantee)
}

/// The queue, token and revision of a write that only a holder can make.
fn guarded(fact: &Fact) -> Option<(Queue, Revision, Revision)> {
    match *fact {
        Fact::Guarded { queue, token, revision } => Some((queue, token, revision)),
        Fact::Proclaimed { token, revision, .. } => Some((Queue::Election, token, revision)),
        _ => None,
    }
}

/// A leader of the election, and the revision of a value that it has had.
fn leadership(fact: &Fact) -> Option<(Revision, Revision)> {
    match *fact {
        Fact::Acquired { queue: Queue::Election, token, .. } => Some((token, token)),
        Fact::Proclaimed { token, revision, .. } | Fact::Leader { token, revision, .. } => {
            Some((token, revision))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::*;
    use super::*;

    /// Each response takes a second, and begins this many seconds after the one before.
    fn broken(apart_s: u64, facts: &[Fact]) -> Option<&'static str> {
        let answer = |(n, fact): (u64, &Fact)| {
            let began = Duration::from_secs(n * apart_s);
            Observation { began, ended: began + Duration::from_secs(1), fact: fact.clone() }
        };
        check_coordination(&(0..).zip(facts).map(answer).collect::<Vec<_>>()).err().map(|it| it.guarantee)
    }

    #[test]
    fn each_promise_can_be_broken_and_kept() {
        let (queue, renewed) = (Queue::Lock, Renewed { lease: 1, ttl: Duration::from_secs(5) });
        let acquired = |token, revision| Acquired { queue, token, revision };
        let guarded = |token, revision| Guarded { queue, token, revision };
        let proclaimed = Proclaimed { token: 2, revision: 5, value: 1 };
        let leader = |token, revision, value| Leader { token, revision, value };
        for (apart_s, facts, guarantee) in [
            (2, [renewed.clone(), Ended { lease: 1 }], Some("lives for its time")),
            (4, [renewed.clone(), Ended { lease: 1 }], None),
            (2, [renewed, Ended { lease: 2 }], None),
            (2, [Ended { lease: 1 }, Alive { lease: 1 }], Some("ends once")),
            (0, [Ended { lease: 1 }, Alive { lease: 1 }], None),
            (2, [acquired(5, 5), acquired(4, 9)], Some("tokens increase")),
            (0, [acquired(5, 5), acquired(5, 9)], Some("tokens increase")),
            (0, [acquired(5, 7), acquired(4, 4)], None),
            (0, [acquired(5, 7), guarded(4, 8)], Some("one holder")),
            (0, [acquired(5, 7), guarded(4, 6)], None),
            (0, [acquired(3, 4), proclaimed.clone()], None),
            (
                0,
                [Acquired { queue: Queue::Election, token: 3, revision: 4 }, proclaimed.clone()],
                Some("one holder"),
            ),
            (0, [proclaimed.clone(), leader(2, 5, 9)], Some("has proclaimed")),
            (2, [proclaimed.clone(), leader(2, 4, 9)], Some("newest leader")),
            (0, [proclaimed.clone(), leader(2, 4, 9)], None),
            (2, [proclaimed.clone(), leader(3, 3, 9)], None),
            (2, [proclaimed.clone(), NoLeader { revision: 4 }], Some("newest leader")),
            (2, [proclaimed, NoLeader { revision: 6 }], None),
            (0, [Counted { nth: 1, sum: 1 }, Counted { nth: 2, sum: 3 }], Some("once")),
            (0, [Balances(vec![0, 0]), Balances(vec![1, 0])], Some("as a whole")),
            (0, [Transferred([(0, 4), (1, 4)]), Transferred([(2, 0), (1, 4)])], Some("all conditions")),
            (0, [Transferred([(0, 4), (1, 4)]), Transferred([(2, 4), (1, 5)])], None),
        ] {
            let found = broken(apart_s, &facts);
            let agrees =
                found.zip(guarantee).map_or(found == guarantee, |(found, part)| found.contains(part));
            assert!(agrees, "{facts:?}: {found:?}");
        }
    }
}
