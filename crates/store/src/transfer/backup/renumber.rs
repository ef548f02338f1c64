//! Lowers the revisions of a backup, and keeps their order.
//!
//! Each revision becomes its rank. For example, 5, 1700000000000001 and 1700000000000009 become 2, 3 and 4. So the queue
//! of a lock keeps its order, and keys that were written together still have one revision.

use std::collections::BTreeSet;
use std::io;

use super::load::{BackupFile, corrupt};
use crate::model::{Row, RowId};
use bellwether_base::types::Revision;
use bellwether_bolt::ReadAt;

/// The revision of the first write to an empty store.
const FIRST: Revision = 2;

/// All revisions that the rows of a backup name, in order.
pub(super) struct Renumbering(Vec<Revision>);

impl Renumbering {
    pub(super) fn of<R: ReadAt>(backup: &BackupFile<R>) -> io::Result<Self> {
        let mut revisions = BTreeSet::new();
        backup.for_each_row(&mut |id, row, _| {
            // The row that created the key may have been compacted.
            revisions.extend([id.revision, row.create_revision].into_iter().filter(|it| *it > 0));
            Ok(())
        })?;
        Ok(Self(Vec::from_iter(revisions)))
    }

    pub(super) fn apply(&self, id: &mut RowId, row: &mut Row) -> io::Result<()> {
        for revision in [&mut id.revision, &mut row.create_revision].into_iter().filter(|it| **it > 0) {
            let rank =
                self.0.binary_search(revision).map_err(|_| corrupt("it has changed while it was read"))?;
            *revision = FIRST + rank as Revision;
        }
        Ok(())
    }

    pub(super) fn last(&self) -> Revision {
        FIRST + self.0.len() as Revision - 1
    }
}
