//! ReadIndex (Ongaro's thesis, section 6.4): a leader confirms with a majority that it still leads. Then it
//! returns the *read index*, the entry that a node must have applied before it answers the read.
//!
//! openraft's own function would count the responses that `network::heartbeat` reports in place of late ones, so
//! responses from before a pause could confirm a paused leader. Here each response belongs to its question.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;

use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::types::{LogId, MemberId};

use super::Consensus;
use super::network::heartbeat::{Confirmation, ask_to_confirm};
use super::network::pool::Peer;
use super::planted;
use super::types::{RaftMembership, RaftVote, from_raft_id, to_raft_id, to_raft_vote};

/// The most latency that is added to a read if a member that was quick has become slow. On a LAN, most responses
/// come earlier.
const ASK_SPARE_AFTER: Duration = Duration::from_millis(2);

/// The reason why the leadership could not be confirmed for a read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfirmError {
    #[error("not the leader")]
    NotLeader,
    #[error("no quorum confirmed the leader")]
    NoQuorum,
    #[error("{0}")]
    Stopped(String),
}

/// This node's leadership, as the engine knows it.
struct LeadershipView {
    vote: RaftVote,
    /// The membership that is in force.
    membership: RaftMembership,
    committed: Option<LogId>,
}

impl Consensus {
    /// Asks a quorum whether this node still leads. Returns the read index for reads before this call.
    pub async fn confirm_leadership(&self) -> Result<LogId, ConfirmError> {
        let LeadershipView { vote, membership, committed } = self.leading_vote().await?;
        let read_index = self.read_index(vote.leader_id.term, committed).await?;
        debug_assert_eq!(
            read_index.term, vote.leader_id.term,
            "only its own term shows a leader what is committed"
        );
        if planted::skips_confirmation(self) {
            return Ok(read_index);
        }
        self.confirmed_by_quorum(&vote, &membership, read_index).await?;
        Ok(read_index)
    }

    /// This node's last vote. It includes every vote that this node gave before the call.
    pub fn last_vote(&self) -> Option<RaftVote> {
        self.inner.log.vote().map(to_raft_vote)
    }

    /// Like [`Consensus::confirm_leadership`], but without a round of messages. Instead, the member that asks
    /// sends its last vote. A majority elects each later leader. So if this leader and the asking member are
    /// a majority, one of them would have voted for a later leader. Returns `None` if they are no majority,
    /// or if the asking member has given its vote to another node.
    pub async fn confirmed_by_asker(
        &self,
        asker: MemberId,
        its_vote: &RaftVote,
    ) -> Result<Option<LogId>, ConfirmError> {
        let LeadershipView { vote, membership, committed } = self.leading_vote().await?;
        if !asker_is_enough(&membership, &vote, asker, its_vote) && !is_planted(Bug::AskerIsEnough) {
            return Ok(None);
        }
        self.read_index(vote.leader_id.term, committed).await.map(Some)
    }

    /// This node's leadership at one moment after this call.
    async fn leading_vote(&self) -> Result<LeadershipView, ConfirmError> {
        let query = self.inner.raft.with_raft_state(|state| {
            let leads = state.server_state == ServerState::Leader;
            leads.then(|| LeadershipView {
                vote: *state.vote_ref(),
                membership: state.membership_state.effective().membership().clone(),
                committed: state.local_committed().copied().map(from_raft_id),
            })
        });
        let leadership = query.await.map_err(|fatal| ConfirmError::Stopped(fatal.to_string()))?;
        leadership.ok_or(ConfirmError::NotLeader)
    }

    /// The last committed entry, if it is from the leader's own term. Every node learns from the leader what
    /// is committed, so no node can have shown more. A follower may have applied more than the leader.
    ///
    /// Otherwise the leader is new, and may not know everything that is committed. Then the read index is the
    /// first entry of the leader's term, because everything that was ever shown comes before it.
    async fn read_index(&self, term: u64, committed: Option<LogId>) -> Result<LogId, ConfirmError> {
        match committed {
            Some(at) if at.term == term && !is_planted(Bug::ReadIndexIsApplied) => Ok(at),
            _ => self.applied_in(term).await,
        }
    }

    /// Returns the last applied entry as soon as it is from this term.
    async fn applied_in(&self, term: u64) -> Result<LogId, ConfirmError> {
        let mut applied = self.watch_applied();
        let reached = applied.wait_for(|applied| applied.is_some_and(|at| at.term >= term)).await;
        match reached.map(|applied| *applied) {
            Ok(Some(at)) if at.term == term => Ok(at),
            Ok(_) => Err(ConfirmError::NotLeader),
            Err(_) => Err(ConfirmError::Stopped("the node is stopping".to_owned())),
        }
    }

    /// Asks the members that confirmed the last round, and the others only if one of these fails or is late.
    async fn confirmed_by_quorum(
        &self,
        vote: &RaftVote,
        membership: &RaftMembership,
        commit: LogId,
    ) -> Result<(), ConfirmError> {
        let me = self.me();
        let mut confirmed = BTreeSet::from([me.0]);
        if is_quorum(membership, &confirmed) {
            return Ok(());
        }
        let ask = |(id, member)| confirm(self.pool().peer(MemberId(id), member), *vote, commit);
        let peers = membership.nodes().map(|(id, member)| (*id, member)).filter(|(id, _)| *id != me.0);
        let quickest = self.inner.last_confirmers.lock().clone();
        let may_suffice = is_quorum(membership, &quickest);
        let (first, mut spare): (Vec<_>, Vec<_>) =
            peers.partition(|(id, _)| !may_suffice || quickest.contains(id));

        let mut answers: FuturesUnordered<_> = first.into_iter().map(ask).collect();
        let mut late = pin!(tokio::time::sleep(ASK_SPARE_AFTER));
        loop {
            let answered = tokio::select! { biased;
                answered = answers.next() => answered,
                () = &mut late, if !spare.is_empty() => {
                    answers.extend(spare.drain(..).map(ask));
                    continue;
                }
            };
            match answered.ok_or(ConfirmError::NoQuorum)? {
                (id, Some(Confirmation::Follows)) => drop(confirmed.insert(id.0)),
                (_, Some(Confirmation::Deposed)) => return Err(ConfirmError::NotLeader),
                (_, None) => answers.extend(spare.drain(..).map(ask)),
            }

            if is_quorum(membership, &confirmed) {
                *self.inner.last_confirmers.lock() = confirmed;
                if !answers.is_empty() {
                    // The other calls continue, because to cancel a call costs messages.
                    tokio::spawn(answers.for_each(|_| std::future::ready(())));
                }
                return Ok(());
            }
        }
    }
}

async fn confirm(peer: Arc<Peer>, vote: RaftVote, commit: LogId) -> (MemberId, Option<Confirmation>) {
    let answer = ask_to_confirm(&peer, vote, to_raft_id(commit)).await;
    (peer.id(), answer.ok())
}

/// Whether the leader with this vote and the asking member prove together that no other node can lead.
fn asker_is_enough(
    membership: &RaftMembership,
    vote: &RaftVote,
    asker: MemberId,
    its_vote: &RaftVote,
) -> bool {
    let both = BTreeSet::from([vote.leader_id.voted_for, asker.0]);
    let is_majority =
        planted::counts_any_member(membership, &both).unwrap_or_else(|| is_quorum(membership, &both));
    its_vote.leader_id == vote.leader_id && is_majority
}

/// Whether these members are a majority of each half of a joint membership.
fn is_quorum(membership: &RaftMembership, confirmed: &BTreeSet<u64>) -> bool {
    let count = |voters: &BTreeSet<u64>| {
        if is_planted(Bug::LearnerCounted) { confirmed.len() } else { voters.intersection(confirmed).count() }
    };
    let majority = |voters: &BTreeSet<u64>| count(voters) * 2 > voters.len();
    membership.get_joint_config().iter().all(majority)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::types::Member;
    use super::*;

    fn membership(halves: &[&[u64]]) -> RaftMembership {
        let sets: Vec<BTreeSet<u64>> = halves.iter().map(|half| half.iter().copied().collect()).collect();
        let nodes: BTreeMap<u64, Member> = sets.iter().flatten().map(|id| (*id, Member::default())).collect();
        RaftMembership::new(sets, nodes).expect("a valid membership")
    }

    fn quorum(halves: &[&[u64]], confirmed: &[u64]) -> bool {
        is_quorum(&membership(halves), &confirmed.iter().copied().collect())
    }

    #[test]
    fn an_asker_is_enough_if_it_forms_a_majority_with_the_leader_and_votes_for_no_other() {
        let leads = RaftVote::new_committed(7, 1);
        let enough = |halves: &[&[u64]], asker, its_vote| {
            asker_is_enough(&membership(halves), &leads, MemberId(asker), &its_vote)
        };
        for its_vote in [leads, RaftVote::new(7, 1)] {
            assert!(enough(&[&[1, 2, 3]], 3, its_vote));
            assert!(!enough(&[&[1, 2, 3]], 9, its_vote), "it has no vote");
            assert!(!enough(&[&[1, 2, 3]], 1, its_vote), "it is the leader itself");
            assert!(!enough(&[&[1, 2, 3, 4, 5]], 3, its_vote));
            assert!(!enough(&[&[1, 2, 3], &[1, 4, 5]], 3, its_vote));
        }
        for (term, voted_for) in [(8, 2), (8, 1), (7, 3), (6, 1)] {
            for its_vote in [RaftVote::new(term, voted_for), RaftVote::new_committed(term, voted_for)] {
                assert!(!enough(&[&[1, 2, 3]], 3, its_vote), "{its_vote}");
            }
        }
    }

    #[test]
    fn a_quorum_is_a_majority_of_each_half() {
        assert!(quorum(&[&[1]], &[1]));
        assert!(!quorum(&[&[1, 2]], &[1]));
        assert!(quorum(&[&[1, 2, 3]], &[1, 3]));
        assert!(!quorum(&[&[1, 2, 3]], &[1, 9]));
        assert!(!quorum(&[&[1, 2, 3, 4]], &[1, 2]));
        assert!(!quorum(&[&[1, 2, 3], &[1, 4, 5]], &[1, 2, 3]));
        assert!(quorum(&[&[1, 2, 3], &[1, 4, 5]], &[1, 2, 4]));
    }
}
