//! Changes of the membership. The caller makes sure that only one change runs at a time.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};

use bellwether_base::proto::peer::Unfit;
use bellwether_base::types::MemberId;

use super::network::addresses::Addresses;
use super::types::{Member, PromotionPlan};
use super::{Consensus, ProposeError};

impl Consensus {
    /// The new addresses of members that have moved.
    pub fn addresses(&self) -> &Addresses {
        self.inner.pool.addresses()
    }

    /// The addresses of a member for clients. `url` is the address for members. As long as a member has not
    /// reported whether clients use the same one, it counts as set up like this node.
    pub fn client_urls(&self, id: MemberId, url: &str) -> Vec<String> {
        let own = &self.options().client_urls;
        let reported = if id == self.me() { Some(own.clone()) } else { self.addresses().client_urls(id) };
        match reported {
            Some(urls) if !urls.is_empty() => urls,
            None if !own.is_empty() => Vec::new(),
            _ => vec![url.to_owned()],
        }
    }

    /// The address of a member in the membership, even if the member has moved.
    pub fn url_in_membership(&self, id: MemberId) -> Option<String> {
        self.members().remove(&id).map(|member| member.url)
    }

    /// The members, as they are in the membership.
    fn members(&self) -> BTreeMap<MemberId, Member> {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership().nodes();
        members.map(|(id, member)| (MemberId(*id), member.clone())).collect()
    }

    /// The members that have moved, with the new addresses that the membership does not have yet.
    pub fn moved_members(&self) -> BTreeMap<MemberId, Member> {
        let moved = self.members().into_iter().filter_map(|(id, member)| {
            let url = self.addresses().find(id, &member.url);
            (url != member.url).then_some((id, Member { url, ..member }))
        });
        moved.collect()
    }

    /// Adds learners or updates members, and removes the learners in `dropped`.
    pub async fn set_members(
        &self,
        set: BTreeMap<MemberId, Member>,
        dropped: BTreeSet<MemberId>,
    ) -> Result<(), ProposeError> {
        let set = set.into_iter().map(|(id, member)| (id.0, member)).collect();
        let dropped = dropped.into_iter().map(|id| id.0).collect();
        self.change(ChangeMembers::Batch(vec![
            ChangeMembers::RemoveNodes(dropped),
            ChangeMembers::SetNodes(set),
        ]))
        .await
    }

    /// Promotes a learner and removes a voter in one joint change (Raft, section 6).
    pub async fn change_voters(
        &self,
        promoted: Option<MemberId>,
        removed: Option<MemberId>,
    ) -> Result<(), ProposeError> {
        let mut members = self.members();
        let promoted = promoted.and_then(|id| Some((id.0, members.remove(&id)?)));
        let voters = promoted.iter().map(|(id, _)| *id).collect();
        let voting =
            promoted.map(|(id, member)| (id, Member { promotion: PromotionPlan::StayLearner, ..member }));
        self.change(ChangeMembers::Batch(vec![
            ChangeMembers::SetNodes(voting.into_iter().collect()),
            ChangeMembers::AddVoterIds(voters),
            ChangeMembers::RemoveVoters(removed.into_iter().map(|id| id.0).collect()),
        ]))
        .await
    }

    /// Completes a joint change that a crash has interrupted.
    pub async fn leave_joint(&self) -> Result<(), ProposeError> {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await
    }

    async fn change(&self, change: ChangeMembers<u64, Member>) -> Result<(), ProposeError> {
        let before = self.membership_message();
        let changed = self.inner.raft.change_membership(change, false).await;
        changed.map(drop).map_err(|error| match error {
            // A change of voters has two steps, and the next leader completes one that has begun.
            RaftError::APIError(ClientWriteError::ForwardToLeader(_))
                if self.membership_message() != before =>
            {
                ProposeError::Unknown("the leader has changed before the change was complete".to_owned())
            }
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
            RaftError::APIError(ClientWriteError::ChangeMembershipError(why)) => {
                let kind = match &why {
                    ChangeMembershipError::EmptyMembership(_) => Unfit::LastVoter,
                    ChangeMembershipError::LearnerNotFound(_) => Unfit::MemberNotFound,
                    // No majority has the last change yet.
                    _ => Unfit::QuorumAtRisk,
                };
                ProposeError::Refused(kind, why.to_string())
            }
            RaftError::APIError(error) => ProposeError::Unknown(error.to_string()),
            RaftError::Fatal(error) => ProposeError::Stopped(error.to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ME, leader_with_a_key};

    #[tokio::test]
    async fn a_change_that_the_engine_refuses_has_no_unknown_outcome() {
        let consensus = leader_with_a_key().await;
        let last = consensus.inner.log.last_id();
        // The cluster would have no voter.
        let removed = consensus.change_voters(None, Some(MemberId(ME))).await;
        assert!(matches!(removed, Err(ProposeError::Refused(Unfit::LastVoter, _))), "{removed:?}");
        assert_eq!(consensus.inner.log.last_id(), last, "the log has a new entry");
    }
}
