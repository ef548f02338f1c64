//! Names the revisions that an import has written, with the command that undoes them.
//!
//! Other clients write between the transactions of an import. The command must spare their changes below the same
//! prefix, but revisions that changed nothing there need not lengthen it. For example, an import has written 106, 108 and
//! 110. If 107 took a lock elsewhere and 109 is a colleague's edit, the command has `--only 106..108,110`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use bellwether_client::Client;
use bellwether_client::internal::RevisionSummary;

use crate::cli::connect::revisions::{Revisions, note_undo};
use crate::cli::ui::output::{self, shell};

/// The import has ended by then, and a longer command is better than a long wait for it.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The writes of an import. Its batches run concurrently, on one thread.
#[derive(Default)]
pub(crate) struct UndoRecord {
    revisions: RefCell<BTreeSet<u64>>,
    /// The innermost folder that has all keys that were sent, because a user may lack the permission for a wider one.
    folder: RefCell<Option<String>>,
    /// The transactions that were sent, and whose outcome is not known.
    in_doubt: Cell<usize>,
}

impl UndoRecord {
    /// Call this before a transaction is sent.
    pub(crate) fn begin<'k>(&self, keys: impl Iterator<Item = &'k str>) {
        self.in_doubt.set(self.in_doubt.get() + 1);

        let mut folder = self.folder.borrow_mut();
        for key in keys {
            let folder =
                folder.get_or_insert_with(|| key[..key.rfind('/').map_or(0, |at| at + 1)].to_owned());
            while !key.starts_with(folder.as_str()) {
                folder.pop();
                folder.truncate(folder.rfind('/').map_or(0, |at| at + 1));
            }
        }
    }

    /// Call this when its outcome is known. `None` if it has written nothing.
    pub(crate) fn end(&self, revision: Option<u64>) {
        self.in_doubt.set(self.in_doubt.get() - 1);
        self.revisions.borrow_mut().extend(revision);
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.in_doubt.get() > 0
    }

    /// `into` is the prefix that the user has named, or empty.
    pub(crate) async fn note(self, client: &Client, into: &str) {
        let is_in_doubt = self.is_in_doubt();
        let Some(folder) = self.folder.into_inner() else { return };
        let prefix = if into.is_empty() { &folder } else { into };
        let written = self.revisions.into_inner();

        if !written.is_empty() {
            note_command(&written, client, prefix).await;
        }
        if is_in_doubt {
            output::note(format_args!(
                "warning: a transaction got no response, so this run may have written revisions that it cannot name. \
                 `bellwether history --prefix -- {}` lists them all",
                shell::word(prefix)
            ));
        }
    }
}

async fn note_command(written: &BTreeSet<u64>, client: &Client, prefix: &str) {
    let exact: Revisions = written.iter().map(|revision| *revision..=*revision).collect();
    let joined = tokio::time::timeout(LOOKUP_TIMEOUT, join(&exact, client, prefix)).await;
    let revisions = joined.ok().flatten().unwrap_or(exact);
    note_undo(&revisions, prefix);
}

/// Closes the gaps in which nobody else has changed the prefix. `None` if there are no gaps, or if that is not known.
async fn join(exact: &Revisions, client: &Client, prefix: &str) -> Option<Revisions> {
    let [first, .., last] = exact.ranges() else { return None };
    let span = *first.start()..=*last.end();
    let (changed, oldest) = RevisionSummary::read(client, prefix, span, usize::MAX).await.ok()?;
    if oldest > *first.start() {
        return None;
    }
    let changed: BTreeSet<u64> = changed.iter().map(|summary| summary.revision).collect();

    let gaps = exact.ranges().windows(2).map(|pair| pair[0].end() + 1..=pair[1].start() - 1);
    let quiet = gaps.filter(|gap| changed.range(gap.clone()).next().is_none());
    Some(exact.ranges().iter().cloned().chain(quiet).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_has_all_keys() {
        let folder = |keys: &[&str]| {
            let record = UndoRecord::default();
            record.begin(keys.iter().copied());
            record.folder.into_inner().expect("a folder")
        };
        assert_eq!(folder(&["app/db/ü", "app/db/pool/max"]), "app/db/");
        assert_eq!(folder(&["app/db/url", "app/dbs/url"]), "app/");
        assert_eq!(folder(&["app/db/url", "name"]), "");
    }
}
