//! Keeps this version apart from members that cannot read its log entries.
//!
//! A leader of this version writes at least [`MIN_FORMAT`], which would stop a member of an older release for good.
//! One of the two must go, and it is the one that comes to a running cluster:
//!
//! - A node that has not taken part yet exits before it votes. The older members go on as they were.
//! - Once it has a leader, it refuses an older member that returns, and that one exits.

use tonic::Status;

use crate::writes::formats::Version;
use bellwether_base::proto::MIN_FORMAT;
use bellwether_base::types::MemberId;
use bellwether_raft::network::{RefusalKind, refusal};

use super::register::Registration;

/// The first release that reads [`MIN_FORMAT`].
const PREVIOUS_RELEASE: &str = "0.10.0";

impl Registration {
    /// Whether members that read less than [`MIN_FORMAT`] may still be running.
    pub(super) fn may_have_older_members(&self) -> bool {
        self.store.newest_format() < MIN_FORMAT
    }

    /// Fails if a running member is too old for this node, and then ends this node unless it has taken part.
    pub(super) fn require_supported(&self, member: MemberId, version: &Version) -> Result<(), String> {
        if version.format >= MIN_FORMAT {
            return Ok(());
        }

        let who = self.locator.url_of(member).unwrap_or_else(|| member.to_string());
        let why = format!(
            "the member at {who} runs version {}, which cannot share a cluster with this one. Upgrade node by node to \
             {PREVIOUS_RELEASE} first, or stop all nodes and then start them with this version",
            version.name
        );
        if self.may_have_older_members() && !self.has_taken_part() {
            self.health.fail(why.clone());
        }
        Err(why)
    }

    /// Refuses a member that has started, and that cannot read the entries to come.
    pub(super) fn admit_version(&self, member: MemberId, version: &Version) -> Result<(), Status> {
        // `TooOld` ends the member, even if it is running and only tries to register again.
        if let Err(why) = self.require_supported(member, version)
            && self.health.failure().is_some()
        {
            return Err(refusal(RefusalKind::NotReady, why));
        }

        let needed = self.store.newest_format().max(MIN_FORMAT);
        if version.format < needed {
            let why = format!(
                "version {} reads log entries up to format {}, and the cluster uses format {needed}: start this node with a newer version, {} runs {}",
                version.name, version.format, self.local.config.name, self.versions.own.name
            );
            return Err(refusal(RefusalKind::TooOld, why));
        }
        Ok(())
    }
}
