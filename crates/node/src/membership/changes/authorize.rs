//! Checks who asks for a membership change.
//!
//! A membership entry names no caller, so apply cannot refuse it as it refuses a write. Instead, the leader checks the
//! caller against the newest users.

use tokio::sync::MutexGuard;
use tokio::time::Instant;

use bellwether_base::error::{Error, Result};
use bellwether_base::proto::log::{Caller, caller::Who};
use bellwether_store::Access;

use super::Members;
use crate::membership::unverified::{ACCEPTS_NO_MEMBERS, CANNOT_AUTHENTICATE};

impl Members {
    /// Fails unless the caller has the role `root` after all changes of users that have been acknowledged.
    pub(super) async fn authorize(&self, caller: &Caller) -> Result<()> {
        if matches!(caller.who, Some(Who::Member(_))) {
            return Ok(());
        }
        self.reads.catch_up(Instant::now() + self.local.config.request_timeout).await?;
        Ok(self.store.authorize_access(Some(caller).into(), Access::Root)?)
    }

    /// Fails if no member may be added. The caller must hold `changing`.
    pub(super) fn require_open_to_members(&self) -> Result<()> {
        match self.local.config.lets_clients_pose_as_members() && self.store.auth_enabled() {
            true => Err(Error::Invalid(ACCEPTS_NO_MEMBERS.to_owned())),
            false => Ok(()),
        }
    }

    /// Fails if authentication must stay off. Otherwise no member is added while the result lives, if that matters.
    pub(crate) async fn allow_authentication(&self) -> Result<Option<MutexGuard<'_, ()>>> {
        if !self.local.config.lets_clients_pose_as_members() {
            return Ok(None);
        }
        let change_guard = self.changing.lock().await;
        match self.consensus.view().members.len() {
            1 => Ok(Some(change_guard)),
            _ => Err(Error::Invalid(CANNOT_AUTHENTICATE.to_owned())),
        }
    }
}
