//! Replaces a leader before it has missed its followers for a timeout, so that it still serves clients.
//!
//! A plain partition cannot do that: when the others have timed out, a leader that checks its quorum has stepped down,
//! and its clients' writes have expired. So the candidate's timer runs out first, while the voter still answers.

use tokio::time::{Instant, sleep, sleep_until};

use super::super::call::{Call, Request};
use super::super::name;
use super::super::network::{Direction, Rule};
use super::steering::HANDLING_TIME;
use super::waits::QUICK_INTERVAL;
use super::{Coverage, Graded, Trial};

/// The event that makes the voter grant its vote, although it has just heard from the leader.
#[derive(Clone, Copy)]
pub(crate) enum VoteTrigger {
    /// Raft as described in the paper needs no trigger.
    None,
    Restart,
    /// The voter has not heard from the leader for a timeout, but its last reply has reached the leader later than
    /// that.
    Timeout,
}

pub(crate) const VOTE_TRIGGERS: [VoteTrigger; 3] =
    [VoteTrigger::None, VoteTrigger::Restart, VoteTrigger::Timeout];

/// A leader that has just been cut off, and a frozen candidate whose timer has run out.
pub(crate) struct Coup {
    /// The leader's status before the cut.
    pub old: Call,
    candidate: usize,
    voter: usize,
}

impl Coup {
    /// Returns the new leader, if one is elected in time.
    pub(crate) async fn elect(&self, trial: &Trial<'_>) -> Option<usize> {
        let Self { candidate, voter, .. } = *self;
        for (from, to) in [(candidate, voter), (voter, candidate)] {
            trial.network.link(from, to).change(|rule| *rule = Rule::default());
        }
        trial.thaw(candidate);

        let leader =
            |statuses: &[Call]| statuses.iter().find(|status| status.leads()).map(|status| status.node);
        let (pair, limit) = ([candidate, voter], trial.longest_timeout());
        trial
            .until_every(QUICK_INTERVAL, &pair, &Request::Status, limit, leader)
            .await
            .ok()
            .map(|(new, _)| new)
    }
}

impl Trial<'_> {
    /// Like [`Trial::rounds`], with each trigger in each round.
    pub(crate) async fn rounds_with_any_trigger(
        &self,
        round: impl AsyncFn(VoteTrigger, usize) -> Graded<Coverage>,
    ) -> Graded<Coverage> {
        let with_each = async |number| {
            for trigger in VOTE_TRIGGERS {
                self.reset();
                if round(trigger, number).await? == Coverage::Tested {
                    return Ok(Coverage::Tested);
                }
            }
            Ok(Coverage::Untested)
        };
        self.rounds(with_each).await
    }

    /// Prepares a coup, and hands it to `steps`. The logs must be equal.
    pub(crate) async fn coup(
        &self,
        trigger: VoteTrigger,
        round: usize,
        steps: impl AsyncFnOnce(Coup) -> Graded<Coverage>,
    ) -> Graded<Coverage> {
        let agreement = self.start_and_agree().await?;
        let old = agreement.leader;
        let [candidate, voter] = self.shuffled_others(old);

        // The leader keeps its majority through the voter, while the candidate's timer runs out.
        self.network.isolate(candidate);
        sleep(HANDLING_TIME).await;
        self.freeze(candidate);
        sleep(self.longest_timeout()).await;

        let link = self.network.link(old, voter);
        link.hold(Direction::Reply, self.network.time_from_now());
        self.next_message(voter, old).await;
        let heard_at = Instant::now();
        link.hold(Direction::Call, self.network.time_from_now());
        self.network.link(voter, old).change(|rule| rule.is_cut = true);
        self.timeline()
            .note_fault(format!("{} is cut off, but one last reply is on its way to it", name(old)));

        let replying = async {
            // A longer delay leaves more time, unless the leader no longer waits for the reply.
            sleep(self.timeout() * (1 + round as u32) / 5).await;
            link.release(Direction::Reply);
        };
        let electing = async {
            match trigger {
                VoteTrigger::None => {}
                VoteTrigger::Restart => {
                    self.kill(voter);
                    self.start(voter).await?;
                }
                VoteTrigger::Timeout => sleep_until(heard_at + self.timeout()).await,
            }
            steps(Coup { old: agreement.of_leader().clone(), candidate, voter }).await
        };
        tokio::join!(replying, electing).1
    }
}
