//! The order of the candidates. The setting `ELECTION` chooses it, and no other code asks which policy is in force.
//!
//! Under `raft`, random timeouts decide who asks for votes after a silence. Under `lowest-id` and `highest-id`, the
//! voters take turns by their names. Votes still decide, so a policy cannot elect a node that lacks committed entries.
//!
//! Every policy has an order, because it also chooses the first leader of a new cluster, a leader's transferee, the
//! first candidate after a crash, and the winner of a tie.

use bellwether_base::types::ElectionPolicy;

use super::cluster::Voter;

#[derive(Clone, Copy, Debug)]
pub(super) struct Policy(pub ElectionPolicy);

impl Policy {
    /// Whether turns replace the random timeout, so that the first rank wins if it can.
    pub(super) fn takes_turns(self) -> bool {
        self.0 != ElectionPolicy::Raft
    }

    /// Whether priorities and RTTs come before the names (`placement`).
    pub(super) fn uses_placement(self) -> bool {
        self.0 == ElectionPolicy::Raft
    }

    /// Whether an earlier rank takes the leadership back when it returns, as in the bully algorithm.
    pub(super) fn is_bully(self) -> bool {
        self.0 == ElectionPolicy::HighestId
    }

    /// The reason why an operator cannot move the leadership, if there is one.
    pub(super) fn forbids_transfer(self) -> Option<&'static str> {
        let why =
            "with BELLWETHER_ELECTION=highest-id the highest name leads: it would take the leadership back";
        self.is_bully().then_some(why)
    }

    /// The voters in the order of their names.
    pub(super) fn order<'a>(self, voters: impl Iterator<Item = &'a Voter>) -> Vec<&'a Voter> {
        let mut voters: Vec<&Voter> = voters.collect();
        match self.0 {
            ElectionPolicy::Raft | ElectionPolicy::LowestId => voters.sort_by(|a, b| a.name.cmp(&b.name)),
            ElectionPolicy::HighestId => voters.sort_by(|a, b| b.name.cmp(&a.name)),
        }
        voters
    }
}
