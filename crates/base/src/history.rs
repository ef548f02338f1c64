//! How nodes and commands name and describe one change of the history.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use serde_json::value::RawValue;

use crate::text::{cell, truncated};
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

/// The difference between two JSON objects in one line: `a 1 → 2, +b 3, -c`. Returns `None` if one of the values is no
/// object, or if all fields are the same.
pub fn changed_fields(old: &[u8], new: &[u8]) -> Option<String> {
    let old: BTreeMap<String, &RawValue> = serde_json::from_slice(old).ok()?;
    let new: BTreeMap<String, &RawValue> = serde_json::from_slice(new).ok()?;
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();

    let changes = names.into_iter().filter_map(|name| {
        let shown = cell(name);
        match (old.get(name), new.get(name)) {
            (None, Some(new)) => Some(format!("+{shown} {}", excerpt(new))),
            (Some(_), None) => Some(format!("-{shown}")),
            (Some(old), Some(new)) if old.get() != new.get() => {
                Some(format!("{shown} {} → {}", excerpt(old), excerpt(new)))
            }
            _ => None,
        }
    });
    Some(changes.collect::<Vec<_>>().join(", ")).filter(|changes| !changes.is_empty())
}

fn excerpt(json: &RawValue) -> String {
    truncated(&cell(&json.get().replace(['\n', '\r'], " "))).into_owned()
}
