//! The planted bugs of this crate that take more than one line. Outside of the simulation none is planted, and
//! these functions do nothing ([`bellwether_base::env::planted`]).

use std::collections::BTreeSet;

use super::Consensus;
use super::types::RaftMembership;
use bellwether_base::env::planted::{Bug, is_planted};

/// Whether a leader hands out a read index without asking a quorum.
pub(crate) fn skips_confirmation(consensus: &Consensus) -> bool {
    let has_lease = || consensus.view().quorum_acked_ago.is_some_and(|ago| ago <= consensus.timing().lease());
    is_planted(Bug::ReadIndexWithoutRound) || is_planted(Bug::StaleLease) && has_lease()
}

/// Finds a majority by the number of members alone, whether they still vote or not.
pub(crate) fn counts_any_member(membership: &RaftMembership, members: &BTreeSet<u64>) -> Option<bool> {
    is_planted(Bug::RemovedMemberCounted).then(|| members.len() * 2 > membership.voter_ids().count())
}
