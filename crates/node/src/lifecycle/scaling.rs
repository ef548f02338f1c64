//! Lets a supervisor that knows the cluster's size remove members, and bring one back on its old directory.

use std::io;
use std::time::Duration;

use crate::Node;
use crate::membership::directory::departure;
use crate::membership::directory::identity::{Identity, Membership};
use crate::session::is_silent;
use bellwether_base::env::Disk;
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::peer::Unfit;
use bellwether_base::proto::peer::change_members_request::Change;
use bellwether_base::types::{MemberId, MemberName, Role};
use bellwether_doctor::StatefulSet;
use bellwether_raft::view::MemberView;

/// A removal needs two commits, and perhaps a leader transfer.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const REMOVAL_ROUND_TRIPS: u32 = 8;

/// A voter, as this node sees it.
#[derive(Clone, Debug)]
pub struct VoterState {
    pub name: String,
    pub is_up: bool,
}

impl Node {
    /// Whether the directory has the data of a member, which needs no peers to start.
    pub fn has_member(disk: &dyn Disk) -> bool {
        // An unreadable identity counts as a member, because the boot then reports the error.
        let is_member = |identity: Identity| identity.member_ids().is_some() && !identity.is_departing();
        Identity::read(disk).map_or(true, |identity| identity.is_some_and(is_member))
    }

    /// If the directory is that of a removed member, moves its files into a subdirectory, so that a new member can
    /// start there. Returns whether it did.
    pub fn set_aside_if_removed(disk: &dyn Disk) -> io::Result<bool> {
        let Ok(Some(removed @ Identity { membership: Membership::Removed { .. }, .. })) =
            Identity::read(disk)
        else {
            return Ok(false);
        };
        departure::replace_member(disk, removed)?;
        Ok(true)
    }

    /// On the leader: the members that have not answered for this long. Other nodes get none.
    pub fn members_silent_for(&self, time: Duration) -> Vec<(MemberId, MemberName)> {
        let Some(running) = self.shared.running.get() else { return Vec::new() };
        let (view, me) = (running.consensus.view(), running.consensus.me());
        let others = view.members.into_iter().filter(|member| view.role == Role::Leader && member.id != me);
        // A new leader has had no response from any follower yet, so responses to its pings count, too.
        let silent = others.filter(|member| !member.answered_within(time) && member.round_trip.is_none());
        silent.map(|member| (member.id, member.name)).collect()
    }

    /// All voters, including this node if it is one. The list is empty until it has a cluster.
    pub fn voter_states(&self) -> Vec<VoterState> {
        let Some(running) = self.shared.running.get() else { return Vec::new() };
        let consensus = &running.consensus;
        let view = consensus.view();
        let state = |voter: &MemberView| VoterState {
            name: voter.name.to_string(),
            is_up: voter.id == consensus.me() || !is_silent(voter, view.role, consensus.timing().lease()),
        };
        view.voters().map(state).collect()
    }

    /// Changes what this node reports about its StatefulSet.
    pub fn update_stateful_set(&self, change: impl FnOnce(&mut StatefulSet)) {
        change(self.shared.vitals.stateful_set.lock().get_or_insert_default());
    }

    /// Has the leader remove a member, unless that would cost the quorum.
    pub async fn remove_member(&self, member: MemberId) -> Result<()> {
        let running = self.shared.running.get().ok_or_else(|| self.shared.health.no_cluster())?;
        let timeout = running.consensus.timing().plus_rtts(REMOVAL_TIMEOUT, REMOVAL_ROUND_TRIPS);
        match running.members.change(Change::Remove(member.0), &running.writes.own_caller(), timeout).await {
            Ok(_) | Err(Error::Unfit(Unfit::MemberNotFound, _)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Removes this node from its cluster, if it has one, and records that in its directory.
    pub async fn leave(&self) -> Result<()> {
        let Some((cluster, member)) = self.shared.local.identity.lock().member_ids() else { return Ok(()) };
        self.remove_member(member).await?;
        let recorded =
            self.shared.local.change_identity(|it| it.membership = Membership::Removed { cluster, member });
        recorded.map_err(|error| Error::Failed { why: error.to_string() })
    }
}
