//! Checks who asks for a membership change.
//!
//! A membership entry names no caller, so apply cannot refuse it as it refuses a write. Instead, the leader checks the
//! caller against the newest users.

use tokio::time::Instant;

use bellwether_base::error::Result;
use bellwether_base::proto::log::{Caller, caller::Who};
use bellwether_base::types::MemberId;
use bellwether_store::Access;

use super::Members;

impl Members {
    /// Fails unless the caller has the role `root` after all changes of users that have been acknowledged.
    pub(super) async fn authorize(&self, caller: &Caller) -> Result<()> {
        if matches!(caller.who, Some(Who::Member(_))) {
            return Ok(());
        }
        self.reads.catch_up(Instant::now() + self.local.config.request_timeout).await?;
        Ok(self.store.authorize_access(Some(caller).into(), Access::Root)?)
    }

    /// The caller of a change from a version that names none. A voter has had the users for its own check, but a
    /// learner may have had an empty store, so its client counts as anonymous.
    pub(super) fn unnamed_caller(&self, sender: MemberId) -> Caller {
        let is_voter = self.consensus.view().member(sender).is_some_and(|member| member.voter);
        Caller { who: is_voter.then_some(Who::Member(sender.0)), auth_revision: 0 }
    }
}
