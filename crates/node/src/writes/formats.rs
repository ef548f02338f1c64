//! Clusters whose members run different versions: no log entry is written that some member can't
//! read.
//!
//! Each entry has a format number. A batch is written in the oldest format that has all of its
//! commands ([`format_of`]), so older versions can read most entries. Each member tells the others
//! at boot which formats it reads (`membership/boots/register.rs`). The leader refuses a command if a
//! member cannot read the command's format. From the first entry in a new format on, members that
//! cannot read it are not admitted.
//!
//! Every member reads [`MIN_FORMAT`], also one that has not reported its version: a node does not take part beside
//! a member that reads less (`membership/boots/versions.rs`).
//!
//! The first entry in a newer format ends the possibility of a rollback, so it must not come by accident. An upgraded
//! cluster gets there by a request that explicitly needs the format, or by `upgrade finish`. A new cluster has no
//! earlier version to go back to, and uses the format of its initial members from its first write on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Command;
use bellwether_base::proto::{MIN_FORMAT, peer as pb};
use bellwether_base::types::MemberId;
use bellwether_raft::Consensus;
use bellwether_store::Store;

use super::command_format::format_of;

/// For this time after boot, a node expects the reports of silent members. It asks them again every second.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// A report may need a new connection: TCP, TLS, the handshake between members, and the call.
const REPORT_ROUND_TRIPS: u32 = 4;
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The formats of log entries, as one member sees them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogFormats {
    /// A version that does not read this format cannot be a member.
    pub in_use: u32,
    /// The newest format that all members are known to read.
    pub read_by_all: u32,
    /// The newest format of this version.
    pub newest: u32,
}

/// The program's version on a member.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub name: String,
    /// The newest format of a log entry that it reads.
    pub format: u32,
}

impl Version {
    pub(crate) fn from_message(message: Option<pb::Version>) -> Self {
        let pb::Version { name, format } = message.unwrap_or_default();
        Self { name, format }
    }

    pub(crate) fn to_message(&self) -> pb::Version {
        pb::Version { name: self.name.clone(), format: self.format }
    }
}

/// The versions of all members, as far as this node knows them.
pub(crate) struct Versions {
    pub own: Version,
    others: Mutex<BTreeMap<MemberId, Version>>,
    /// The format with which this node has bootstrapped the cluster. 0 if it has not, or once the log has that format.
    bootstrap_format: AtomicU32,
    booted_at: Instant,
}

impl Versions {
    /// `newest_format`: the newest one that this node reads.
    pub(crate) fn new(newest_format: u32, bootstrap_format: u32) -> Self {
        let own = Version { name: env!("CARGO_PKG_VERSION").to_owned(), format: newest_format };
        Self {
            own,
            others: Mutex::default(),
            bootstrap_format: bootstrap_format.into(),
            booted_at: Instant::now(),
        }
    }

    /// Returns the version of another member. `None`: it has not reported its version since this
    /// node started.
    pub(crate) fn of(&self, member: MemberId) -> Option<Version> {
        self.others.lock().get(&member).cloned()
    }

    pub(crate) fn note(&self, member: MemberId, version: Version) {
        // A cluster with an older initial member is upgraded like any other.
        self.bootstrap_format.fetch_min(version.format, Ordering::Relaxed);
        self.others.lock().insert(member, version);
    }

    /// Returns when it is known whether all members can read these commands, or at the `deadline`.
    ///
    /// A new cluster can elect its leader before the members have exchanged their versions. A request in that moment
    /// must not be refused as if they were old.
    pub(crate) async fn wait_for_reports(
        &self,
        commands: &[Command],
        store: &Store,
        consensus: &Consensus,
        deadline: Instant,
    ) {
        let needed = format_of(commands);
        if needed <= MIN_FORMAT {
            return;
        }

        let reports_due = self.booted_at + consensus.timing().plus_rtts(REPORT_TIMEOUT, REPORT_ROUND_TRIPS);
        let deadline = deadline.min(reports_due);
        while Instant::now() < deadline && needed > store.newest_format() && self.has_silent_member(consensus)
        {
            sleep(REPORT_POLL_INTERVAL).await;
        }
    }

    fn has_silent_member(&self, consensus: &Consensus) -> bool {
        consensus
            .view()
            .members
            .iter()
            .any(|member| member.id != consensus.me() && self.of(member.id).is_none())
    }

    /// Refuses, on the leader, commands that some member could not read.
    pub(crate) fn require_readable_by_all(
        &self,
        commands: &[Command],
        store: &Store,
        consensus: &Consensus,
    ) -> Result<()> {
        let needed = format_of(commands);
        if needed == MIN_FORMAT {
            return Ok(());
        }
        self.require_all_read(needed, store, consensus)
    }

    pub(crate) fn formats(&self, store: &Store, consensus: &Consensus) -> LogFormats {
        let in_use = store.newest_format().max(self.bootstrap_format.load(Ordering::Relaxed));
        let is_read = |format: &u32| self.require_all_read(*format, store, consensus).is_ok();
        let read_by_all = (MIN_FORMAT..=self.own.format).rev().find(is_read).unwrap_or(MIN_FORMAT);
        LogFormats { in_use, read_by_all, newest: self.own.format }
    }

    /// The format that the next entry has even if its commands do not need it. So members that join a new cluster
    /// later learn its format from the log.
    pub(crate) fn least_format(&self, store: &Store, consensus: &Consensus) -> u32 {
        let initial = self.bootstrap_format.load(Ordering::Relaxed);
        if initial == 0 || self.require_all_read(initial, store, consensus).is_err() {
            return MIN_FORMAT;
        }
        if store.newest_format() >= initial {
            self.bootstrap_format.store(0, Ordering::Relaxed);
        }
        initial
    }

    pub(super) fn require_all_read(&self, needed: u32, store: &Store, consensus: &Consensus) -> Result<()> {
        // If the log already has an entry in this format, all members can read it.
        if needed <= store.newest_format() || is_planted(Bug::OlderVersionsForgotten) {
            return Ok(());
        }
        for member in consensus.view().members.iter() {
            let name = &member.name;
            let version =
                if member.id == consensus.me() { Some(self.own.clone()) } else { self.of(member.id) };
            let why = match version {
                Some(version) if version.format < needed => {
                    format!(
                        "{name} runs version {}, which cannot read this request: upgrade it first",
                        version.name
                    )
                }
                None if MIN_FORMAT < needed => format!(
                    "{name} has not reported its version, and may not read this request: start it if it is down, or upgrade it first"
                ),
                _ => continue,
            };
            return Err(Error::NotReady { why });
        }
        Ok(())
    }
}
