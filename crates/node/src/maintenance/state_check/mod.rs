//! The alarm for silent corruption: the replicas compare their states by themselves.
//!
//! All replicas apply the same log, so they must have the same state after the same entry. If a
//! disk or a bug corrupts one of them, nobody would notice until a client reads wrong data. So the
//! nodes compare hashes:
//!
//! 1. At intervals the leader proposes a mark (`StateCheck`), a log entry that changes nothing
//!    ([`StateComparer::propose_marks`]).
//! 2. Every node that applies the mark keeps a view of its database as it is right after that entry,
//!    whatever is written later (`hash` in `bellwether_store`). The node reads this view in small steps
//!    with pauses and computes a hash ([`StateComparer::compare`]). Apply does not wait for that.
//! 3. Each node asks all others for their hash at the mark, and evaluates only its own state (`verdict`). A
//!    node raises the alarm if its state differs from the majority's. If there is no majority, a
//!    node raises the alarm if its state differs from the leader's.
//! 4. A node in alarm ([`Alarm`]) serves no clients and gives up the leadership (`leader_transfer`),
//!    also after a restart. It still votes and acknowledges entries, because its log is intact
//!    (docs/adr/0009).
//!
//! The contents of the hash are defined in `bellwether_store`. `bellwether_raft` limits what a node in alarm
//! may do in elections, and `api` tells clients about the alarm.

mod gather;
mod verdict;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::health::{Alarm, Health, list};
use crate::membership::discovery::hello::LocalNode;
use crate::writes::batch::{self, Clocks};
use bellwether_base::env::Workers;
use bellwether_base::metrics::Metrics;
use bellwether_base::proto::log::{Command, StateCheck, command};
use bellwether_base::proto::peer::state_hash_reply::Result as Answer;
use bellwether_base::types::{LogId, LogIndex, Role};
use bellwether_raft::election::Condition;
use bellwether_raft::{Consensus, ProposeError};
use bellwether_store::{MarkedState, STATE_HASH_FORMAT, StateHash, StateHasher, Store};

use self::verdict::Verdict;

/// The pause between two steps of reading the database: at least `MIN_PAUSE`, and `PAUSE_SHARE` times
/// as long as the last step took. So a comparison takes a tenth of one core at most.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const PAUSE_SHARE: u32 = 9;
/// Hashes that are kept for nodes that reach the same mark later.
const KEPT_HASHES: usize = 16;
/// How long the leader's next mark waits at most until the leader has compared its state at the
/// last one. If marks came faster than that, nodes would skip some of them, and not all nodes the
/// same ones.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// The results of this node's recent state checks.
pub(crate) struct Checks {
    /// False if this node neither asks other members nor answers them.
    on: bool,
    /// The hashes at the last marks, oldest first.
    known: Mutex<VecDeque<(LogId, StateHash)>>,
    /// The last mark at which this node compared its state.
    compared: watch::Sender<Option<LogIndex>>,
}

impl Checks {
    pub(crate) fn new(interval: Duration) -> Self {
        let (known, compared) = Default::default();
        Self { on: !interval.is_zero(), known, compared }
    }

    fn remember(&self, at: LogId, hash: StateHash) {
        let mut known = self.known.lock();
        if known.len() == KEPT_HASHES {
            known.pop_front();
        }
        known.push_back((at, hash));
    }

    /// The response to another member that asks for the hash at a mark.
    pub(crate) fn hash_at(&self, at: LogId, format: u32) -> Answer {
        let known = self.known.lock();
        let found = known.iter().find(|(known, _)| *known == at);
        let passed = known.back().is_some_and(|(last, _)| last.index > at.index);
        match found {
            _ if !self.on || format != STATE_HASH_FORMAT => Answer::Never(true),
            Some((_, hash)) => Answer::Hash(hash.to_vec().into()),
            None if passed => Answer::Never(true),
            None => Answer::Later(true),
        }
    }
}

/// The service that compares this node's state with the other members' states.
pub(crate) struct StateComparer {
    pub local: Arc<LocalNode>,
    pub consensus: Consensus,
    pub store: Store,
    pub clocks: Clocks,
    pub health: Arc<Health>,
    pub metrics: Arc<Metrics>,
    pub workers: Workers,
    pub checks: Checks,
}

impl StateComparer {
    /// Proposes marks at intervals while this node is the leader. Only the leader's setting counts.
    pub(crate) async fn propose_marks(self: Arc<Self>) {
        let interval = self.local.config.hash_check_interval;
        if interval.is_zero() {
            return;
        }
        let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let alone = self.consensus.view().members.len() <= 1;
            let leads = self.consensus.role() == Role::Leader && !self.health.is_draining();
            if alone || !leads || self.health.is_in_alarm() {
                continue;
            }
            // If this mark fails, the next one will do.
            let _ = tokio::time::timeout(COMPARE_TIMEOUT, self.propose_mark()).await;
        }
    }

    /// Proposes a mark. Returns when this node has compared its state at that mark.
    async fn propose_mark(&self) -> Result<(), ProposeError> {
        let mark = command::Op::StateCheck(StateCheck { leader: self.consensus.me().0 });
        let encoded = batch::encode(vec![Command::from(mark)], 0, self.clocks.now());
        let (at, _) = self.consensus.propose(encoded, None).await?;
        let mut compared = self.checks.compared.subscribe();
        // An error means that the node is stopping.
        let _ = compared.wait_for(|last| last.is_some_and(|last| last >= at.index)).await;
        Ok(())
    }

    /// Reads the state at each mark, compares it with the other members' and acts on the verdict.
    pub(crate) async fn compare(self: Arc<Self>, mut marks: mpsc::Receiver<MarkedState>) {
        while let Some(marked) = marks.recv().await {
            let (at, proposer) = (marked.at, marked.proposer);
            match hash(&self.workers, marked).await {
                None => tracing::warn!("cannot read the database: this comparison is skipped"),
                // The node restarts and repairs its database. An alarm would outlast that.
                Some(Err(_)) if self.store.corruption_found().is_some() => return,
                Some(Err(error)) => self.raise(Alarm::unreadable(at, &error)).await,
                Some(Ok(hash)) => {
                    self.checks.remember(at, hash);
                    self.act_on(at, gather::verdict(&self.consensus, at, proposer, hash).await).await;
                }
            }
            self.checks.compared.send_replace(Some(at.index));
        }
    }

    /// Raises the alarm if a new leader's log lacks entries that were committed here. This happens if
    /// members lose entries that they have acknowledged, and then elect that leader.
    pub(crate) async fn watch_committed(self: Arc<Self>) {
        self.raise(Alarm::committed_is_missing(self.consensus.missing_entries().await)).await;
    }

    async fn act_on(&self, at: LogId, verdict: Verdict) {
        self.metrics.count_state_check(verdict.as_str());
        match &verdict {
            Verdict::Agrees => tracing::debug!(%at, "the state is the same on a majority of the nodes"),
            Verdict::OthersDiffer(names) => tracing::error!(
                "after log entry {at} the state of {} differs from that of a majority, to which this node belongs: they should have raised the alarm",
                list(names)
            ),
            Verdict::Disputed(names) => tracing::error!(
                "after log entry {at} the state of {} differs from that of this node, and no majority tells which is right",
                list(names)
            ),
            Verdict::NoAnswer => tracing::debug!(%at, "too few nodes to compare the state with"),
            Verdict::Differs(names) => self.raise(Alarm::differs(at, names)).await,
            Verdict::DiffersFromLeader(name) => self.raise(Alarm::differs_from_leader(at, name)).await,
        }
        if matches!(verdict, Verdict::Agrees | Verdict::OthersDiffer(_)) {
            self.clear_uncertain_alarm(at).await;
        }
    }

    /// Stores the alarm on disk, and stops serving and leading.
    async fn raise(&self, alarm: Alarm) {
        tracing::error!("ALARM: {alarm}");
        // A certain alarm keeps its first message.
        if self.health.alarm().is_some_and(|known| known.certain || !alarm.certain) {
            return;
        }
        self.set_alarm(Some(alarm)).await;
    }

    /// Lifts an alarm that was raised without a majority. A majority now has the same state as this
    /// node.
    async fn clear_uncertain_alarm(&self, at: LogId) {
        if self.health.alarm().is_some_and(|alarm| !alarm.certain) {
            tracing::warn!(
                "the alarm has ended: after log entry {at} a majority has the same data as this node"
            );
            self.set_alarm(None).await;
        }
    }

    async fn set_alarm(&self, alarm: Option<Alarm>) {
        self.consensus.set_condition(Condition::StateDiffers, alarm.is_some());
        self.health.set_alarm(alarm);

        // It must not queue behind other small files. Two saves may overtake each other, so each takes the newest.
        let (local, health) = (self.local.clone(), self.health.clone());
        let save = move || local.change_identity(|identity| identity.alarm = health.alarm());
        if let Err(error) = self.workers.run("alarm", save).await.flatten() {
            tracing::error!(%error, "cannot save the alarm: a restart will forget it");
        }
    }
}

/// Computes the hash of the state at a mark, in steps. `None`: no thread could be started for it.
async fn hash(workers: &Workers, marked: MarkedState) -> Option<io::Result<StateHash>> {
    let (mut marked, mut hasher) = (Some(marked), None);
    let steps = workers.steps("state-hash", move || {
        let began = Instant::now();
        if let Some(marked) = marked.take() {
            hasher = Some(marked.hasher()?);
        }
        let step = hasher.as_mut().map_or(Ok(None), StateHasher::step)?;
        Ok((step, began.elapsed()))
    });
    loop {
        let step: io::Result<(Option<StateHash>, Duration)> = steps.next().await.ok()?;
        let (step, took) = match step {
            Ok(step) => step,
            Err(error) => return Some(Err(error)),
        };
        match step {
            Some(hash) => return Some(Ok(hash)),
            None => tokio::time::sleep((took * PAUSE_SHARE).max(MIN_PAUSE)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> LogId {
        LogId { term: 1, index }
    }

    #[test]
    fn a_hash_is_served_while_cached_and_pending_until_its_mark_is_passed() {
        let checks = Checks::new(Duration::from_secs(1));
        let format = STATE_HASH_FORMAT;
        assert_eq!(checks.hash_at(at(5), format), Answer::Later(true));
        checks.remember(at(5), [5; 32]);
        assert_eq!(checks.hash_at(at(5), format), Answer::Hash(vec![5; 32].into()));
        assert_eq!(checks.hash_at(at(5), format + 1), Answer::Never(true), "another format");
        assert_eq!(checks.hash_at(at(4), format), Answer::Never(true), "passed, and never read through");
        assert_eq!(checks.hash_at(at(6), format), Answer::Later(true));
        (10..10 + KEPT_HASHES as u64).for_each(|index| checks.remember(at(index), [1; 32]));
        assert_eq!(checks.hash_at(at(5), format), Answer::Never(true), "forgotten");
    }

    #[test]
    fn a_node_that_does_not_compare_says_so() {
        let off = Checks::new(Duration::ZERO);
        assert_eq!(off.hash_at(at(5), STATE_HASH_FORMAT), Answer::Never(true));
    }
}
