//! The election policies. Each is one type, and no other code asks which of them is in force.

use std::cmp::Ordering;

use super::{Decision, ElectionView, ranked};
use bellwether_base::types::{ElectionPolicy, MemberName};

/// The rules in which policies differ.
pub trait Policy: Sync {
    /// Decides the next step of a node that is fit to lead.
    fn decide(&self, view: &ElectionView) -> Decision;

    /// `Less` if the first name has its turn before the second. The order also chooses the first leader of a new
    /// cluster, a leader's successor, and the winner of a tie.
    fn rank(&self, a: &MemberName, b: &MemberName) -> Ordering {
        a.cmp(b)
    }

    /// Whether the first rank is promised the leadership if it can win. Other nodes then wait for it.
    fn follows_ranks(&self) -> bool {
        true
    }

    /// The reason why an operator cannot move the leadership, if there is one.
    fn forbids_transfer(&self) -> Option<&'static str> {
        None
    }
}

/// The policy that a value of the setting `ELECTION` names.
pub fn policy(name: ElectionPolicy) -> &'static dyn Policy {
    match name {
        ElectionPolicy::Raft => &RandomTimeout,
        ElectionPolicy::LowestId => &LowestId,
        ElectionPolicy::HighestId => &Bully,
    }
}

/// A node campaigns after a random timeout (Raft, section 5.2).
struct RandomTimeout;

impl Policy for RandomTimeout {
    fn decide(&self, view: &ElectionView) -> Decision {
        if view.leader_gone {
            // All nodes notice the end of a process at once. Turns keep them from splitting the vote.
            return ranked::take_turns(self, view);
        }
        if !view.leader_alive && view.quiet_for >= view.timeout { Decision::Campaign } else { Decision::Wait }
    }

    fn follows_ranks(&self) -> bool {
        false
    }
}

/// The lowest name campaigns first. The return of a lower node does not interrupt a leader.
struct LowestId;

impl Policy for LowestId {
    fn decide(&self, view: &ElectionView) -> Decision {
        ranked::take_turns(self, view)
    }
}

/// The highest name leads, and takes over when it returns.
struct Bully;

impl Policy for Bully {
    fn decide(&self, view: &ElectionView) -> Decision {
        if view.leads { ranked::yield_to_better(self, view) } else { ranked::take_turns(self, view) }
    }

    fn rank(&self, a: &MemberName, b: &MemberName) -> Ordering {
        b.cmp(a)
    }

    fn forbids_transfer(&self) -> Option<&'static str> {
        Some("with ELECTION=highest-id the highest name leads: it would take the leadership back")
    }
}
