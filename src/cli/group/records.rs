//! The values of a group's keys, which are JSON.

use std::fmt::{self, Display, Formatter};
use std::hash::{BuildHasher, RandomState};

use serde::{Deserialize, Serialize};

use super::Release;

/// One process of `run --group`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Identity {
    /// Random, because containers may share both the host's name and the id of a process.
    pub id: String,
    pub host: String,
    pub pid: u32,
}

impl Identity {
    pub(crate) fn of_this_process() -> Self {
        let pid = std::process::id();
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self { id: format!("{:016x}", RandomState::new().hash_one(pid)), host, pid }
    }
}

impl Display for Identity {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} pid {}", self.host, self.pid)
    }
}

/// An instance's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Status {
    pub instance: Identity,
    /// The newest state of its folders that it has read.
    pub read: Release,
    /// The revision whose variables its program has.
    pub runs: u64,
    /// Whether its program is ready, with whichever variables.
    pub ready: bool,
    pub state: State,
    /// Why it is behind.
    pub reason: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// The program is ready, and has the variables that were read.
    Current,
    /// The program is not ready yet, or is being stopped for a restart.
    Starting,
    /// It waits for its turn.
    Waiting,
    /// The variables that were read have made its program fail, which has the previous ones again.
    Failed,
    /// They have made another instance fail.
    Halted,
    /// They cannot be passed to a program.
    Refused,
    /// It has not read the latest change of its folders. Only a reader of the status can tell that.
    Outdated,
}

/// The latest restart for a release in a group. It is written before the program is stopped.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Attempt {
    pub instance: Identity,
    pub release: Release,
    /// The store's revision when the turn began.
    pub began_at: u64,
    /// The release that the instance ran before.
    pub previous: Option<Release>,
    #[serde(flatten)]
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub(crate) enum Outcome {
    /// The instance is still trying, or was killed or frozen while it did.
    Open,
    Ready,
    Failed {
        reason: String,
    },
    /// The instance has ended, as when its previous variables have failed too. The cause may lie outside the release.
    Down {
        reason: String,
    },
    /// `rollout --retry` or a change of the folders has lifted the halt.
    Lifted,
}

impl Attempt {
    pub(crate) fn is_unsuccessful(&self) -> bool {
        !matches!(self.outcome, Outcome::Ready | Outcome::Lifted)
    }

    /// Whether an instance whose folders are in this state must stay as it is.
    pub(crate) fn halts(&self, release: &Release) -> bool {
        self.is_unsuccessful() && self.release.includes(release, self.began_at)
    }

    /// Whether a later state shows a change of this attempt's own folders. That does not bring back a lost instance.
    pub(crate) fn is_superseded_by(&self, later: &Release) -> bool {
        !matches!(self.outcome, Outcome::Down { .. }) && !self.release.includes(later, u64::MAX)
    }

    /// The release for an instance that fails at its first start.
    pub(crate) fn way_back(&self) -> Option<&Release> {
        self.previous.as_ref().filter(|_| self.outcome != Outcome::Ready)
    }

    /// The state of an instance that this attempt halts, with the reason.
    pub(crate) fn state_of(&self, instance: &Identity) -> (State, Option<String>) {
        match &self.outcome {
            Outcome::Failed { reason } if self.instance == *instance => (State::Failed, Some(reason.clone())),
            _ => (State::Halted, Some(self.reason())),
        }
    }

    /// Why it halts the group.
    pub(crate) fn reason(&self) -> String {
        let Self { instance, release: Release { revision, .. }, .. } = self;
        match &self.outcome {
            Outcome::Failed { reason } => format!("revision {revision} failed on {instance}: {reason}"),
            Outcome::Down { reason } => {
                format!(
                    "{instance} is down, as revision {revision} failed and it could not go back: {reason}"
                )
            }
            _ => format!("{instance} was stopped or cut off before it was ready with revision {revision}"),
        }
    }
}
