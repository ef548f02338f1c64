//! The only way to write a change of the membership to the log, which also gives it a record in the audit log.
//!
//! Most changes have no operator: a node joins, a learner begins to vote, or a member moves.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use crate::membership::changes::Members;
use crate::requests::{Outcome, Subject};
use bellwether_base::error::Error;
use bellwether_base::types::MemberId;
use bellwether_raft::ProposeError;
use bellwether_raft::types::Member;
use bellwether_raft::view::View;

pub(crate) enum Step {
    /// Adds a learner or updates a member, in place of these other learners.
    Set(MemberId, Member, BTreeSet<MemberId>),
    DropLearner(MemberId),
    Voters {
        promoted: Option<MemberId>,
        removed: Option<MemberId>,
    },
    /// Does the second half of a change of the voters that a crash has interrupted.
    Complete,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The node that received the request writes its record, because only that node knows the user.
    Request,
    Cluster,
}

impl Members {
    /// The caller holds [`Members::changing`].
    pub(crate) async fn take_step(&self, step: Step, cause: Cause) -> Result<(), ProposeError> {
        debug_assert!(self.changing.try_lock().is_err(), "only one change may run at a time");
        let consensus = &self.consensus;
        let effects = if cause == Cause::Cluster { step.effects(&consensus.view()) } else { Vec::new() };
        let began = Instant::now();

        let done = match step {
            Step::Set(id, member, dropped) => consensus.set_members([(id, member)].into(), dropped).await,
            Step::DropLearner(id) => consensus.set_members(BTreeMap::new(), [id].into()).await,
            Step::Voters { promoted, removed } => consensus.change_voters(promoted, removed).await,
            Step::Complete => consensus.leave_joint().await,
        };

        let unknown;
        let outcome = match &done {
            Ok(()) => Outcome::Done,
            // Nothing has changed, and the cluster tries again several times a second.
            Err(ProposeError::NotLeader | ProposeError::Refused(..)) => return done,
            Err(ProposeError::Unknown(why) | ProposeError::Stopped(why)) => {
                unknown = Error::Unknown { why: why.clone() };
                Outcome::Failed(&unknown)
            }
        };
        for (operation, subject) in effects {
            self.requests.note_internal_write(operation, subject, began, outcome);
        }
        done
    }
}

impl Step {
    /// The operation and the subject of a record for each member that this step concerns.
    fn effects(&self, before: &View) -> Vec<(&'static str, Subject)> {
        let of = |operation, id: MemberId| {
            (operation, Subject::Member(id, before.member(id).map(|member| member.url.clone())))
        };
        let removal = |id: &MemberId| of("member-remove", *id);
        match self {
            Step::Set(id, member, dropped) => {
                let operation = if before.member(*id).is_some() { "member-update" } else { "member-add" };
                let set = (operation, Subject::Member(*id, Some(member.url.clone())));
                dropped.iter().map(removal).chain([set]).collect()
            }
            Step::DropLearner(id) => vec![removal(id)],
            Step::Voters { promoted, removed } => {
                let promotion = promoted.map(|id| of("member-promote", id));
                promotion.into_iter().chain(removed.iter().map(removal)).collect()
            }
            // The leader that began the change could write no record, so the result is listed in full.
            Step::Complete => before.voters().map(|voter| of("member-complete", voter.id)).collect(),
        }
    }
}
