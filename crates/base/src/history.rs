//! How nodes and commands name and classify one change of the history.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use crate::types::Revision;

/// A position in the history, which is the same on all members. `42.7` is the eighth change of revision 42. The first
/// one is plain `42`, so the changes before that position are those before the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeId {
    pub revision: Revision,
    pub sub: u32,
}

impl ChangeId {
    pub fn first_of(revision: Revision) -> Self {
        Self { revision, sub: 0 }
    }
}

impl Display for ChangeId {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.sub {
            0 => write!(f, "{}", self.revision),
            sub => write!(f, "{}.{sub}", self.revision),
        }
    }
}

impl FromStr for ChangeId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (revision, sub) = text.split_once('.').unwrap_or((text, "0"));
        match (revision.parse(), sub.parse()) {
            (Ok(revision), Ok(sub)) => Ok(Self { revision, sub }),
            _ => Err("expected a revision such as 42, or the cursor of a change such as 42.7"),
        }
    }
}

/// Whether a change only concerns a lock, a registration or another temporary key. The arguments are the leases of the
/// old and the new value, where these exist. Giving a permanent key a lease is an edit, because the key will vanish.
pub fn is_leased(old_lease: Option<i64>, new_lease: Option<i64>) -> bool {
    old_lease.or(new_lease).is_some() && old_lease != Some(0) && new_lease != Some(0)
}
