//! Tells whether folders have changed, without their values and without the history.
//!
//! A write raises the newest revision of a folder's settings, and a deletion alone lowers their number. So if both are
//! the same at two moments, so are the settings: each one of the later moment already existed, and none is missing.

use std::collections::BTreeSet;

use bellwether_formats::variable_name;
use serde::{Deserialize, Serialize};

use crate::cli::connect::reads::{Folder, Role};

/// The state of an instance's folders.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Release {
    /// A revision at which the folders were in this state.
    pub revision: u64,
    pub folders: Vec<FolderMark>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct FolderMark {
    pub prefix: String,
    /// The number of settings.
    pub keys: usize,
    /// The revision of the newest setting, or 0 without any.
    pub newest: u64,
}

impl Release {
    /// Locks and heartbeats in the folders do not count, but hotfixes do.
    pub(crate) fn of(folders: &[Folder], revision: u64) -> Self {
        let mut earlier_names = BTreeSet::new();
        let mut marks = Vec::new();
        for Folder { prefix, keys } in folders {
            let mut mark = FolderMark { prefix: prefix.clone(), keys: 0, newest: 0 };
            let mut names = Vec::new();
            for (entry, role) in keys {
                let name = variable_name(&String::from_utf8_lossy(&entry.key.as_bytes()[prefix.len()..]));
                if *role == Role::Setting || (*role == Role::Expiring && earlier_names.contains(&name)) {
                    mark.keys += 1;
                    mark.newest = mark.newest.max(entry.revision);
                    names.push(name);
                }
            }
            earlier_names.extend(names);
            marks.push(mark);
        }
        Self { revision, folders: marks }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.folders == other.folders
    }

    /// Whether another instance's folders are as they were at the revision `then`, when this release was current. That
    /// instance may have folders of its own, such as one for its host. In those, only writes are noticed.
    pub(crate) fn includes(&self, other: &Self, then: u64) -> bool {
        other.folders.iter().all(|folder| match self.folders.iter().find(|own| own.prefix == folder.prefix) {
            Some(own) => own == folder,
            None => folder.newest <= then,
        })
    }

    pub(crate) fn prefixes(&self) -> Vec<String> {
        self.folders.iter().map(|folder| folder.prefix.clone()).collect()
    }
}
