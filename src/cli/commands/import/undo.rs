//! Names the revisions that an import has written, with the command that undoes them.
//!
//! Other clients write between the transactions of an import. The command must spare their changes below the same
//! prefix, but revisions that changed nothing there need not lengthen it. For example, an import has written 106, 108 and
//! 110. If 107 took a lock elsewhere and 109 is a colleague's edit, the command has `--only 106..108,110`.

use std::collections::BTreeSet;
use std::time::Duration;

use bellwether_client::Client;
use bellwether_client::internal::revisions_with_changes;

use crate::cli::commands::revert::Revisions;
use crate::cli::ui::output::{self, shell};

/// The import has ended by then, and a longer command is better than a long wait for it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct WrittenRevisions {
    revisions: BTreeSet<u64>,
    /// The innermost folder that has all written keys, because a user may lack the permission for a wider one.
    folder: Option<String>,
}

impl WrittenRevisions {
    pub fn add(&mut self, revision: u64, key: &str) {
        self.revisions.insert(revision);

        let folder =
            self.folder.get_or_insert_with(|| key[..key.rfind('/').map_or(0, |at| at + 1)].to_owned());
        while !key.starts_with(folder.as_str()) {
            folder.pop();
            folder.truncate(folder.rfind('/').map_or(0, |at| at + 1));
        }
    }

    /// `into` is the prefix that the user has named, or empty.
    pub async fn note(&self, client: &Client, into: &str) {
        let Some(folder) = &self.folder else { return };
        let prefix = if into.is_empty() { folder } else { into };
        let exact: Revisions = self.revisions.iter().map(|revision| *revision..=*revision).collect();
        let joined = tokio::time::timeout(LOOKUP_TIMEOUT, self.join(&exact, client, prefix)).await;
        let revisions = joined.ok().flatten().unwrap_or(exact);

        let keys = match prefix {
            "" => format!("--prefix '' --all --only {revisions}"),
            _ if prefix.starts_with('-') => format!("--prefix --only {revisions} -- {}", shell::word(prefix)),
            _ => format!("--prefix {} --only {revisions}", shell::word(prefix)),
        };
        output::note(format_args!(
            "note: the import wrote {}. To undo it, run `bellwether revert {keys}`",
            revisions.describe()
        ));
    }

    /// Closes the gaps in which nobody else has changed the prefix. `None` if there are no gaps, or if that is not known.
    async fn join(&self, exact: &Revisions, client: &Client, prefix: &str) -> Option<Revisions> {
        let [first, .., last] = exact.ranges() else { return None };
        let changed = revisions_with_changes(client, prefix, *first.start()..=*last.end()).await.ok()?;

        let gaps = exact.ranges().windows(2).map(|pair| pair[0].end() + 1..=pair[1].start() - 1);
        let quiet = gaps.filter(|gap| changed.range(gap.clone()).next().is_none());
        Some(exact.ranges().iter().cloned().chain(quiet).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_has_all_keys() {
        let folder = |keys: &[&str]| {
            let mut written = WrittenRevisions::default();
            keys.iter().for_each(|key| written.add(2, key));
            written.folder.expect("a folder")
        };
        assert_eq!(folder(&["app/db/ü", "app/db/pool/max"]), "app/db/");
        assert_eq!(folder(&["app/db/url", "app/dbs/url"]), "app/");
        assert_eq!(folder(&["app/db/url", "name"]), "");
    }
}
