//! The applied position, and the small parts of the state that are stored with it.

use bytes::Bytes;

use super::alarms::Alarms;
use super::users::Users;
use bellwether_base::types::LogId;

/// The last membership entry that was applied: the caller's bytes and their place in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedMembership {
    pub at: Option<LogId>,
    pub bytes: Bytes,
}

/// The position of the state machine, and the parts of its state that are not keys or leases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedState {
    pub last: Option<LogId>,
    pub membership: AppliedMembership,
    pub alarms: Alarms,
    pub users: Users,
    /// True after the first compaction, even if that was at revision 0. Only the first compaction
    /// can be at revision 0.
    pub was_compacted: bool,
    /// The newest format of all log entries so far.
    pub format: u32,
}
