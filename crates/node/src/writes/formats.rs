//! Clusters whose members run different versions: no log entry is written that some member can't
//! read.
//!
//! Each entry has a format number. A batch is written in the oldest format that has all of its
//! commands ([`format_of`]), so older versions can read most entries. Each member tells the others
//! at boot which formats it reads (`membership/boots/register.rs`). The leader refuses a command if a
//! member cannot read the command's format. From the first entry in a new format on, members that
//! cannot read it are not admitted.
//!
//! Example: one of three members still runs a version that reads format 3. Puts are written in
//! format 3 and work. The first change of users needs format 4 and is refused until that member is
//! upgraded.
//!
//! That first entry also ends the possibility of a rollback, so it must not come by accident. Clients add
//! idempotency keys by themselves only if the cluster already uses their format ([`LogFormats::in_use`]). An upgraded
//! cluster gets there by a request that explicitly needs the format, or by `upgrade finish`, which alone leads to
//! formats 6 and 7. A new cluster has no earlier version to go back to, and uses the format of its initial members from
//! its first write on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::Command;
use bellwether_base::proto::{FIRST_FORMAT, peer as pb};
use bellwether_base::types::MemberId;
use bellwether_raft::Consensus;
use bellwether_store::Store;

use super::command_format::{OLDEST, WITH_IDEMPOTENCY, format_of};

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

impl LogFormats {
    /// Whether a client may add idempotency keys that nobody has asked for.
    pub fn has_idempotency_keys(self) -> bool {
        self.in_use.min(self.read_by_all) >= WITH_IDEMPOTENCY
    }
}

/// The program's version on a member.
#[derive(Clone, Debug)]
pub struct Version {
    pub name: String,
    /// The newest format of a log entry that it reads.
    pub format: u32,
}

impl Version {
    /// Version 0.1.0 does not report its version.
    fn first() -> Self {
        Self { name: "0.1.0".to_owned(), format: FIRST_FORMAT }
    }

    pub fn from_message(message: Option<pb::Version>) -> Self {
        message.map_or_else(Self::first, |version| Self { name: version.name, format: version.format })
    }

    pub fn to_message(&self) -> pb::Version {
        pb::Version { name: self.name.clone(), format: self.format }
    }
}

/// The versions of all members, as far as this node knows them.
pub struct Versions {
    pub own: Version,
    /// The newest format of a member that has not reported its version.
    silent_format: u32,
    others: Mutex<BTreeMap<MemberId, Version>>,
    /// The format with which this node has bootstrapped the cluster. 0 if it has not, or once the log has that format.
    bootstrap_format: AtomicU32,
    booted_at: Instant,
}

impl Versions {
    /// `newest_format`: the newest one that this node reads.
    pub fn new(newest_format: u32, silent_format: u32, bootstrap_format: u32) -> Self {
        let own = Version { name: env!("CARGO_PKG_VERSION").to_owned(), format: newest_format };
        Self {
            own,
            silent_format,
            others: Mutex::default(),
            bootstrap_format: bootstrap_format.into(),
            booted_at: Instant::now(),
        }
    }

    /// Returns the version of another member. `None`: it has not reported its version since this
    /// node started.
    pub fn of(&self, member: MemberId) -> Option<Version> {
        self.others.lock().get(&member).cloned()
    }

    pub fn note(&self, member: MemberId, version: Version) {
        // A cluster with an older initial member is upgraded like any other.
        self.bootstrap_format.fetch_min(version.format, Ordering::Relaxed);
        self.others.lock().insert(member, version);
    }

    /// Returns when it is known whether all members can read these commands, or at the `deadline`.
    ///
    /// A new cluster can elect its leader before the members have exchanged their versions. A request in that moment
    /// must not be refused as if they were old.
    pub async fn wait_for_reports(
        &self,
        commands: &[Command],
        store: &Store,
        consensus: &Consensus,
        deadline: Instant,
    ) {
        let needed = format_of(commands);
        if needed <= self.silent_format {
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
    pub fn require_readable_by_all(
        &self,
        commands: &[Command],
        store: &Store,
        consensus: &Consensus,
    ) -> Result<()> {
        let needed = format_of(commands);
        if needed == OLDEST || is_planted(Bug::OlderVersionsForgotten) {
            return Ok(());
        }
        self.require_all_read(needed, store, consensus)
    }

    pub fn formats(&self, store: &Store, consensus: &Consensus) -> LogFormats {
        let in_use = store.newest_format().max(self.bootstrap_format.load(Ordering::Relaxed)).max(OLDEST);
        let is_read = |format: &u32| self.require_all_read(*format, store, consensus).is_ok();
        let read_by_all = (OLDEST..=self.own.format).rev().find(is_read).unwrap_or(OLDEST);
        LogFormats { in_use, read_by_all, newest: self.own.format }
    }

    /// The format that the next entry has even if its commands do not need it. So members that join a new cluster
    /// later learn its format from the log.
    pub fn least_format(&self, store: &Store, consensus: &Consensus) -> u32 {
        let initial = self.bootstrap_format.load(Ordering::Relaxed);
        if initial == 0 || self.require_all_read(initial, store, consensus).is_err() {
            return OLDEST;
        }
        if store.newest_format() >= initial {
            self.bootstrap_format.store(0, Ordering::Relaxed);
        }
        initial
    }

    pub(super) fn require_all_read(&self, needed: u32, store: &Store, consensus: &Consensus) -> Result<()> {
        // The log already has an entry in this format, so all members can read it.
        if needed <= store.newest_format() {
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
                None if self.silent_format < needed => format!(
                    "{name} has not reported its version, and may not read this request: start it if it is down, or upgrade it first"
                ),
                _ => continue,
            };
            return Err(Error::NotReady { why });
        }
        Ok(())
    }
}
