//! Transfers leadership to another voter: before a stop, because of an alarm, because another voter
//! is placed better, or because an operator asks for it. Clients notice a short pause, and no write is lost.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::health::{Health, not_leader};
use crate::writes::Writes;
use bellwether_base::error::{Error, Result};
use bellwether_base::types::{MemberId, MemberName};
use bellwether_raft::Consensus;
use bellwether_raft::election::{Advantage, Leadership};
use bellwether_raft::view::MemberView;

/// How long a transfer waits for in-flight writes to complete. This timeout and the next ones suit a LAN, and grow
/// with the RTT.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1500);
/// The timeouts for all transfer attempts together, and for one attempt.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(4);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1200);
/// The time in which the followers hear of a new leader, and get the responses to their last writes to the old one.
const FORWARD_GRACE_PERIOD: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How often a leader in alarm looks for a member that can take over.
const ALARM_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The initiator of a transfer. An operator's choice of leader stands, whereas the cluster may later revise its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TransferInitiator {
    Operator,
    Cluster,
}

pub(crate) struct LeaderTransfer {
    pub consensus: Consensus,
    pub writes: Arc<Writes>,
}

impl LeaderTransfer {
    /// Transfers leadership away from a node in alarm, as soon as another member can take over.
    pub(crate) async fn step_down_on_alarm(self: Arc<Self>, health: Arc<Health>) {
        let mut ticks = self.consensus.ticks(ALARM_POLL_INTERVAL);
        loop {
            ticks.tick().await;
            if health.is_in_alarm() && !health.is_draining() {
                self.step_down("because of the alarm").await;
            }
        }
    }

    /// Carries out the leader transfers that the election module plans.
    pub(crate) async fn run_planned_transfers(
        self: Arc<Self>,
        mut moves: mpsc::Receiver<(MemberId, Advantage)>,
    ) {
        while let Some((to, advantage)) = moves.recv().await {
            if let Err(error) =
                self.catch_up_and_transfer(to, &advantage.to_string(), TransferInitiator::Cluster).await
            {
                let view = self.consensus.view();
                tracing::info!("cannot transfer leadership to {}: {error}", view.name_of(to));
            }
        }
    }

    /// Waits for in-flight writes, then transfers leadership if this node is the leader. `why` completes
    /// the log message "Handing over to node-2 ...". Returns when this node is no longer the leader,
    /// or when no other member can take over.
    pub(crate) async fn step_down(&self, why: &str) {
        let timing = self.consensus.timing();
        wait_until(Instant::now() + timing.plus_rtts(DRAIN_TIMEOUT, 2), || {
            self.writes.queue.unanswered() == 0
        })
        .await;
        let deadline = Instant::now() + timing.plus_rtts(TRANSFER_TIMEOUT, 6);
        while self.leads() && Instant::now() < deadline {
            let Some(to) = self.consensus.transferee() else {
                if self.consensus.view().voters().count() <= 1 {
                    return;
                }
                // Followers that are alive catch up within a round trip.
                tokio::time::sleep(POLL_INTERVAL * 5).await;
                continue;
            };
            self.transfer(to, why, TransferInitiator::Cluster).await;
        }
        if self.leads() {
            tracing::warn!("no other voter could take over {why}");
        }
    }

    /// Transfers leadership to `to`, or to the best other voter. Returns the new leader.
    pub(crate) async fn move_leader(
        &self,
        to: Option<MemberId>,
        initiator: TransferInitiator,
        timeout: Duration,
    ) -> Result<MemberName> {
        if !self.leads() {
            return Err(not_leader(&self.consensus));
        }
        let deadline = Instant::now() + timeout;
        let (me, term) = (self.consensus.me(), self.consensus.term());
        let attempt = match self.choose_transferee(to) {
            Ok(transferee) if transferee == me => {
                self.consensus.transfer(me, initiator == TransferInitiator::Operator).await;
                Ok(())
            }
            Ok(transferee) => self.catch_up_and_transfer(transferee, "as requested", initiator).await,
            Err(error) => Err(error),
        };
        // A leader whose disk stalls hands over by itself, which may be all that was asked for.
        let is_overtaken = match attempt {
            Ok(()) => false,
            Err(Error::NotReady { .. }) if self.consensus.was_transferred(term) => true,
            Err(Error::NotReady { .. }) if !self.leads() => return Err(not_leader(&self.consensus)),
            Err(error) => return Err(error),
        };

        // Such a leader learns of its successor only when its disk has stored the vote.
        wait_until(deadline, || self.consensus.view().leader.is_some_and(|it| it != me || to == Some(me)))
            .await;
        let view = self.consensus.view();
        let why = match view.leading_member() {
            Some(leader) if to.map_or(leader.id != me, |to| leader.id == to) => {
                return Ok(leader.name.clone());
            }
            Some(leader) if is_overtaken && leader.id != me => return Err(not_leader(&self.consensus)),
            Some(leader) => format!("{} leads now", leader.name),
            None => format!("there is no leader after {timeout:?}"),
        };
        Err(Error::Unknown { why })
    }

    /// Like [`Self::step_down`], for a node that closes its connections next. The followers forward their writes to it
    /// until they hear of the new leader, and a write whose connection closes has an unknown outcome.
    pub(crate) async fn step_down_for_shutdown(&self, why: &str) {
        let (me, timing) = (self.consensus.me(), self.consensus.timing());
        let has_led = self.consensus.view().leader == Some(me);
        self.step_down(why).await;
        if !has_led || self.leads() {
            return;
        }

        let has_new_leader = || self.consensus.view().leader.is_some_and(|leader| leader != me);
        if wait_until(Instant::now() + timing.catch_up_timeout(), has_new_leader).await {
            // The new leader's first message is on its way to the others, too.
            tokio::time::sleep(timing.plus_rtts(FORWARD_GRACE_PERIOD, 2)).await;
        }
    }

    /// Checks whether the member that the operator asks for can lead, or finds one that can.
    fn choose_transferee(&self, asked: Option<MemberId>) -> Result<MemberId> {
        let me = self.consensus.me();
        if asked == Some(me) {
            return Ok(me);
        }
        if let Some(why) = self.consensus.forbids_transfer() {
            return Err(Error::Invalid(why.to_owned()));
        }
        let (view, lease) = (self.consensus.view(), self.consensus.timing().lease());
        let is_available =
            |member: &&MemberView| !member.draining && member.answered_within(lease) && member.id != me;
        let Some(asked) = asked else {
            // A voter that is far behind may still catch up while the writes pause.
            let best = self
                .consensus
                .transferee_after_pause()
                .or_else(|| view.voters().find(is_available).map(|voter| voter.id));
            let why = "no other voter can take over; the leader does not change";
            return best.ok_or_else(|| Error::NotReady { why: why.to_owned() });
        };
        let voter = view.voters().find(|voter| voter.id == asked);
        let voter = voter.ok_or_else(|| Error::Invalid("only a voter can lead".to_owned()))?;
        if is_available(&voter) { Ok(asked) } else { Err(transferee_unavailable(voter.name.as_str())) }
    }

    /// Transfers leadership to `to`. First `to` must respond: a frozen node would take the
    /// leadership and do nothing with it. Then writes pause until `to` has all of them.
    async fn catch_up_and_transfer(
        &self,
        to: MemberId,
        why: &str,
        initiator: TransferInitiator,
    ) -> Result<()> {
        let (asked, prompt) = (Instant::now(), self.consensus.timing().catch_up_timeout());
        let answers =
            || self.consensus.view().member(to).is_some_and(|it| it.answered_within(asked.elapsed()));
        let has_everything = || self.consensus.is_caught_up(to);
        let missing = || transferee_unavailable("that voter");
        if !wait_until(asked + prompt, answers).await {
            return Err(missing());
        }

        // These writes wait for this node's own disk, whose slowness may be an operator's reason for the transfer.
        // Such a disk can also leave forwarded writes unknown, so the cluster rather tries again later.
        let drain = match initiator {
            TransferInitiator::Operator => self.consensus.timing().plus_rtts(DRAIN_TIMEOUT, 3),
            TransferInitiator::Cluster => prompt,
        };
        let paused = tokio::time::timeout(drain, self.writes.queue.pause()).await;
        let stuck = "the leader's writes do not complete in time, as with a very slow disk; the leader does not change";
        let _paused = paused.map_err(|_| Error::NotReady { why: stuck.to_owned() })??;

        if !wait_until(Instant::now() + prompt, has_everything).await {
            return Err(missing());
        }
        self.transfer(to, why, initiator).await;
        Ok(())
    }

    fn leads(&self) -> bool {
        self.consensus.leadership() == Leadership::Confirmed
    }

    async fn transfer(&self, to: MemberId, why: &str, initiator: TransferInitiator) {
        let view = self.consensus.view();
        let name = view.name_of(to);
        self.consensus.log_event(&format!("Handing over to {name} {why}"));
        self.consensus.transfer(to, initiator == TransferInitiator::Operator).await;
        wait_until(Instant::now() + self.consensus.timing().plus_rtts(ATTEMPT_TIMEOUT, 3), || !self.leads())
            .await;
    }
}

fn transferee_unavailable(who: &str) -> Error {
    Error::NotReady {
        why: format!("{who} does not answer in time, or is stopping; the leader does not change"),
    }
}

/// Waits until `holds` returns true. Returns false if that does not happen before `deadline`.
pub(crate) async fn wait_until(deadline: Instant, holds: impl Fn() -> bool) -> bool {
    while !holds() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}
