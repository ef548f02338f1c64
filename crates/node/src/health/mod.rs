//! The reasons why this node refuses requests.
//!
//! Tasks of the node record a reason here, and the services check it before they respond:
//!
//! - The node has no cluster yet: it waits for other nodes.
//! - The node has not compared its directory with its peers yet, or is held because of a conflict ([`Gate`]).
//! - The node is draining: it stops soon.
//! - The node has failed, and ends.
//! - The node is in alarm: its data differs from the other members' data ([`Alarm`]).
//! - The node has stopped applying entries. Only watches are refused.
//! - The disk is nearly full, or the store has reached its quota. Only writes that grow the store are refused.
//!
//! The most frequent reason changes too often to be recorded: another member is the leader, or no member is.
//! [`not_leader`] checks the current state instead.

mod alarm;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use bellwether_base::error::{Error, LeaderHint, Result};
use bellwether_base::types::Role;
use bellwether_raft::Consensus;
use bellwether_raft::view::View;

pub(crate) use self::alarm::{Alarm, list};

/// The reason why a node ended by itself.
#[derive(Debug)]
pub enum Exit {
    /// The node cannot continue. The message says why, and how to fix it.
    Failed(String),
    /// The node has left its cluster or its consensus, or has found corruption in its database. It must be
    /// restarted with the current contents of its directory.
    StartAfresh,
}

impl Exit {
    pub fn failed(error: impl std::fmt::Display) -> Self {
        Exit::Failed(error.to_string())
    }
}

/// Whether the arbiter lets this node serve clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    /// Only local reads, as without a leader.
    Checking,
    Open,
    /// Only stale reads. The message says why, and what to do.
    Held(String),
}

pub(crate) const CHECKING: &str = "no quorum: this node still compares its data with that of the other nodes";

pub(crate) struct Health {
    gate: watch::Sender<Gate>,
    /// The event that a node without a cluster waits for.
    waits_for: Mutex<String>,
    draining: AtomicBool,
    failure: Mutex<Option<String>>,
    alarm: RwLock<Option<Alarm>>,
    stopped_applying: AtomicBool,
    no_space: AtomicBool,
    /// The bytes by which the store may still grow, by the quota alone.
    quota_left_bytes: AtomicU64,
}

impl Health {
    /// `alarm`: the alarm that the data directory remembers.
    pub(crate) fn new(alarm: Option<Alarm>) -> Self {
        Self {
            gate: watch::Sender::new(Gate::Checking),
            waits_for: Mutex::new("starting".to_owned()),
            draining: AtomicBool::new(false),
            failure: Mutex::new(None),
            alarm: RwLock::new(alarm),
            stopped_applying: AtomicBool::new(false),
            no_space: AtomicBool::new(false),
            quota_left_bytes: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn wait_for(&self, what: String) {
        *self.waits_for.lock() = bellwether_base::advice::for_this_command(what);
    }

    /// The event that this node waits for, or waited for before it had a cluster.
    pub(crate) fn waits_for(&self) -> String {
        self.why_held().unwrap_or_else(|| self.waits_for.lock().clone())
    }

    pub(crate) fn set_gate(&self, gate: Gate) {
        self.gate.send_replace(gate);
    }

    pub(crate) fn is_open(&self) -> bool {
        *self.gate.borrow() == Gate::Open
    }

    pub(crate) async fn until_open(&self) {
        let opened = self.gate.subscribe().wait_for(|gate| *gate == Gate::Open).await.map(drop);
        opened.expect("this has the sender");
    }

    pub(crate) fn is_held(&self) -> bool {
        matches!(*self.gate.borrow(), Gate::Held(_))
    }

    pub(crate) fn why_held(&self) -> Option<String> {
        match &*self.gate.borrow() {
            Gate::Held(why) => Some(why.clone()),
            Gate::Checking | Gate::Open => None,
        }
    }

    pub(crate) fn require_not_held(&self) -> Result<()> {
        self.why_held().map_or(Ok(()), |why| Err(Error::NotReady { why }))
    }

    /// Returns an error unless this node may answer for its whole cluster. A caller that waits for a leader also
    /// waits for the first comparison.
    pub(crate) fn require_open(&self, role: Role) -> Result<()> {
        match &*self.gate.borrow() {
            Gate::Open => Ok(()),
            Gate::Checking => Err(Error::NoQuorum { role, why: CHECKING.to_owned() }),
            Gate::Held(why) => Err(Error::NotReady { why: why.clone() }),
        }
    }

    /// The error for a request that needs a cluster.
    pub(crate) fn no_cluster(&self) -> Error {
        Error::NotReady { why: self.waits_for() }
    }

    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Ends this node soon. `why` says how to fix it.
    pub(crate) fn fail(&self, why: String) {
        *self.failure.lock() = Some(why);
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    pub(crate) fn set_alarm(&self, alarm: Option<Alarm>) {
        *self.alarm.write() = alarm;
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.alarm.read().clone()
    }

    pub(crate) fn is_in_alarm(&self) -> bool {
        self.alarm.read().is_some()
    }

    /// Returns an error if this node is in alarm, so that wrong data is not served.
    pub(crate) fn require_no_alarm(&self) -> Result<()> {
        match &*self.alarm.read() {
            None => Ok(()),
            Some(alarm) => Err(Error::StateDiffers { why: alarm.to_string() }),
        }
    }

    /// Returns the previous value.
    pub(crate) fn set_stopped_applying(&self, has_stopped: bool) -> bool {
        self.stopped_applying.swap(has_stopped, Ordering::Relaxed)
    }

    pub(crate) fn has_stopped_applying(&self) -> bool {
        self.stopped_applying.load(Ordering::Relaxed)
    }

    pub(crate) fn set_space(&self, no_space: bool, quota_left_bytes: u64) {
        self.no_space.store(no_space, Ordering::Relaxed);
        self.quota_left_bytes.store(quota_left_bytes, Ordering::Relaxed);
    }

    /// Whether all writes that grow the store are refused.
    pub(crate) fn has_no_space(&self) -> bool {
        self.no_space.load(Ordering::Relaxed)
    }

    /// Whether the quota allows a write of this size.
    pub(crate) fn quota_allows(&self, bytes: usize) -> bool {
        bytes as u64 <= self.quota_left_bytes()
    }

    pub(crate) fn quota_left_bytes(&self) -> u64 {
        self.quota_left_bytes.load(Ordering::Relaxed)
    }
}

/// The error for a write on a node that is not the leader.
pub(crate) fn not_leader(consensus: &Consensus) -> Error {
    let view = consensus.view();
    match view.leading_member().filter(|leader| leader.id != consensus.me()) {
        Some(leader) => Error::NotLeader {
            role: view.role,
            leader: Some(LeaderHint { name: leader.name.clone(), url: leader.client_url() }),
        },
        None => Error::NoQuorum { role: view.role, why: no_leader(&view) },
    }
}

/// Says why this node knows no leader: for how long there has been none, and how many voters a majority needs.
pub(crate) fn no_leader(view: &View) -> String {
    if view.disk_stalled {
        return "this node's disk does not finish its writes, so the node follows no leader".to_owned();
    }
    let voters = view.voters().count();
    let majority = voters / 2 + 1;
    match view.engine_leads {
        true => {
            format!("no quorum: this node cannot reach a majority ({majority} of {voters} voters)")
        }
        false if view.gone_leader.is_some() => {
            format!("no quorum: the leader has ended; an election needs {majority} of {voters} voters")
        }
        false => format!(
            "no quorum: no heartbeat from a leader for {:.1} s; an election needs {majority} of {voters} voters",
            view.silent_for.as_secs_f32()
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use bellwether_base::types::LogId;

    #[test]
    fn in_alarm_nothing_is_served() {
        assert_eq!(Health::new(None).require_no_alarm(), Ok(()));
        let alarm = Alarm::unreadable(LogId { term: 1, index: 1 }, &io::Error::other("corrupt"));
        let refused = Health::new(Some(alarm)).require_no_alarm();
        assert!(matches!(refused, Err(Error::StateDiffers { .. })), "{refused:?}");
    }
}
