//! The author of a change. Each row names it, so the name lasts exactly as long as the version (docs/adr/0088).
//!
//! Apply takes the author from the command in the log, so all replicas agree. For example, the log has a put whose
//! caller is alice, and later the expiry of that key's lease. The two rows then name alice and the expiry.

use std::sync::Arc;

use super::applied::AppliedState;
use bellwether_base::proto::log::{Command, caller, command::Op};

/// The first format of log entries whose readers can all open a database with authors.
const FIRST_ENTRY_FORMAT: u32 = 7;
/// A longer name is cut, because a deletion stores it once for each key. Every e-mail address fits.
const MAX_NAME_BYTES: usize = 255;
const ELLIPSIS: &str = "…";
/// The mark and the length before a name in a row.
const OVERHEAD_BYTES: usize = 4;

/// The cause of a change. A change has none if authentication was off, or if an older version made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Author<Name = String> {
    User(Name),
    /// The key was deleted because its lease had expired.
    Expiry,
}

/// An author as the rows of one command share it. The pointer is thin, because tombstones must stay small.
pub(crate) type SharedAuthor = Option<Arc<Author>>;

impl Author {
    pub fn as_ref(&self) -> Author<&str> {
        match self {
            Self::User(name) => Author::User(name),
            Self::Expiry => Author::Expiry,
        }
    }

    fn user(name: &str) -> Self {
        if name.len() <= MAX_NAME_BYTES {
            return Self::User(name.to_owned());
        }
        let end = name.floor_char_boundary(MAX_NAME_BYTES - ELLIPSIS.len());
        Self::User([&name[..end], ELLIPSIS].concat())
    }
}

impl Author<&str> {
    pub fn into_owned(self) -> Author {
        match self {
            Self::User(name) => Author::User(name.to_owned()),
            Self::Expiry => Author::Expiry,
        }
    }
}

/// Whether a cluster that has applied an entry in this format can no longer roll back to a version without authors.
pub(crate) fn is_recorded(entry_format: u32) -> bool {
    entry_format >= FIRST_ENTRY_FORMAT
}

impl AppliedState {
    /// The author of the rows that this command makes.
    pub(crate) fn author_of_command(&self, command: &Command) -> SharedAuthor {
        if !is_recorded(self.format) {
            return None;
        }
        let author = match (&command.op, command.caller.as_ref().and_then(|caller| caller.who.as_ref())) {
            (Some(Op::LeaseExpire(_)), _) => Author::Expiry,
            // Without authentication, apply has not checked the name.
            (_, Some(caller::Who::User(name))) if self.users.auth_enabled() => Author::user(name),
            _ => return None,
        };
        Some(Arc::new(author))
    }

    /// The most that an author can add to a row, whichever user writes next.
    pub(crate) fn max_author_bytes(&self) -> u64 {
        let name_bytes = self.users.longest_name_bytes().min(MAX_NAME_BYTES);
        if is_recorded(self.format) { (OVERHEAD_BYTES + name_bytes) as u64 } else { 0 }
    }
}
