//! Protected mode: while authentication is off, a node that its operator has not opened serves only its own machine.
//!
//! The server marks the connection of an outsider. Whether authentication is on is asked here, with each check of a
//! permission, because a node that has just started learns that while a request waits.

use std::time::Duration;

use bellwether_base::error::{Error, Result};

use super::Session;

/// Clients of every version show this text, also in the middle of an upgrade, so it must name both remedies. The
/// command has no backticks, because the command line would add the `--endpoint` that was just refused.
pub(super) const PROTECTED: &str = "authentication is off, so this node refuses clients on other machines. To require \
    a login from all clients, run 'bellwether auth enable' on a node. To serve anybody without a login, set listen = \
    \"::\" (BELLWETHER_LISTEN) on each node, and restart it";

impl Session {
    /// Whether protected mode refuses the caller now.
    pub fn is_kept_out(&self) -> bool {
        // In this order, because a store that does not know the users yet says that authentication is off.
        self.remote.as_ref().is_some_and(|remote| remote.is_outsider)
            && self.knows_users()
            && !self.auth_enabled()
    }

    /// Fails if protected mode refuses the caller. The error makes clients and proxies try another node.
    pub fn require_let_in(&self) -> Result<()> {
        if !self.is_kept_out() {
            return Ok(());
        }
        self.node().vitals.outcomes.kept_out.note(Duration::ZERO);
        Err(Error::NotReady { why: PROTECTED.to_owned() })
    }
}
