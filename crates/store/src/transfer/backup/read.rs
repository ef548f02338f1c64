//! Reads the changes in a backup, up to any revision.

use std::io;

use prost::Message;

use super::load::{BackupFile, corrupt};
use super::record::ChangeRecord;
use super::{
    ChangePage, IncrementalChanges, KEYS, META, OUR_TIMES, OurTimes, PARTIAL, POSSIBLY_STALE, REVISION_BYTES,
    RevisionTime, TOMBSTONE, USED_BY_ETCD, take_revision,
};
use crate::model::{Author, Change, Row, RowId};
use bellwether_base::env::workers::Workers;
use bellwether_base::error::invalid;
use bellwether_base::types::Revision;
use bellwether_bolt::ReadAt;

impl<R: ReadAt> BackupFile<R> {
    /// Makes the backup end at this revision. Reading it fails if it does not reach that far.
    pub fn until(mut self, revision: Revision) -> io::Result<Self> {
        let oldest = self.first_revision()?;
        if revision < oldest {
            return Err(invalid(format!(
                "revision {revision} was compacted before the backup was saved, and its oldest one is {oldest}"
            )));
        }
        self.until = Some(revision);
        Ok(self)
    }

    pub fn continued(mut self, later: IncrementalChanges) -> Self {
        self.later = Some(later);
        self
    }

    /// Whether the backup comes from a node that had no contact with a leader.
    pub fn is_possibly_stale(&self) -> io::Result<bool> {
        Ok(self.our_item(POSSIBLY_STALE)?.is_some())
    }

    /// Whether the backup was salvaged from a corrupt directory, and lacks some changes.
    pub fn is_partial(&self) -> io::Result<bool> {
        Ok(self.our_item(PARTIAL)?.is_some())
    }

    /// The times of the revisions in the file, in order. Backups of etcd and of older versions have none.
    pub fn times(&self) -> io::Result<Vec<RevisionTime>> {
        let item = self.our_item(OUR_TIMES)?.unwrap_or_default();
        let mut times = OurTimes::decode(item.as_slice()).map_err(invalid)?.times;
        let oldest = self.first_revision()?;
        times.iter_mut().for_each(|time| time.revision = time.revision.max(oldest));
        Ok(times)
    }

    /// An etcd that was restored from our backup keeps our items, which then say nothing about its own backups.
    fn our_item(&self, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if self.item(META, USED_BY_ETCD)?.is_some() { Ok(None) } else { self.item(META, name) }
    }

    /// Calls `each` for every change, in order, with its time and its author if known. Returns the last revision.
    /// The hash is verified meanwhile, so the changes may be used only if this function succeeds.
    pub fn for_each_change(&self, workers: &Workers, each: EachChange<'_>) -> io::Result<Revision>
    where
        R: Sync,
    {
        self.with_hash_check(workers, || {
            let times = self.times()?;
            self.for_each_row(&mut |id, row, page| {
                let times = page.map_or(&times, |page| &page.times);
                each(row.to_change(id), RevisionTime::find(times, id.revision), row.author.as_deref())
            })
        })
    }

    /// Calls `each` for every change, in order, as a row whose `previous` is not set. A change after the end of the
    /// file is passed together with its page. Returns the last revision.
    pub(super) fn for_each_row(&self, each: EachRow<'_>) -> io::Result<Revision> {
        let mut reached = self.first_revision()?;
        let until = self.until.unwrap_or(Revision::MAX);
        let mut last = RowId::default();
        self.reader.for_each(KEYS, &mut |at, value| {
            let id = take_revision(at)?;
            if id <= last {
                return Err(corrupt("the changes are not in order"));
            }
            last = id;
            reached = reached.max(id.revision);

            let change = ChangeRecord::decode(value).map_err(invalid)?;
            // A change without a key only raises the revision.
            if change.key.is_empty() || id.revision > until {
                return Ok(());
            }
            each(id, change.into_row(at.get(REVISION_BYTES) == Some(&TOMBSTONE))?, None)
        })?;

        if let Some(later) = &self.later {
            reached = for_each_later_row(later, reached, until, each)?;
        }
        match self.until {
            Some(until) if until > reached => {
                Err(invalid(format!("it ends at revision {reached}, before revision {until}")))
            }
            until => Ok(until.unwrap_or(reached)),
        }
    }
}

type EachChange<'a> = &'a mut dyn FnMut(Change, Option<u64>, Option<&Author>) -> io::Result<()>;
pub(super) type EachRow<'a> = &'a mut dyn FnMut(RowId, Row, Option<&ChangePage>) -> io::Result<()>;

/// Continues a file whose last change has the revision `reached`. Returns the revision at which the pages end.
fn for_each_later_row(
    later: &IncrementalChanges,
    reached: Revision,
    until: Revision,
    each: EachRow<'_>,
) -> io::Result<Revision> {
    if reached > later.after {
        return Err(corrupt(format_args!("it has revision {reached}, and should end at {}", later.after)));
    }
    let mut reached = later.after;
    (later.pages)(&mut |mut page| {
        if page.after > reached {
            return Err(invalid(format!("the changes after revision {reached} are missing")));
        }
        let mut last = RowId::default();
        for change in std::mem::take(&mut page.changes) {
            let revision = change.mod_revision.cast_unsigned();
            if revision < last.revision || revision > page.last {
                return Err(corrupt("the later changes are not in order"));
            }
            last = if revision == last.revision {
                RowId { sub: last.sub + 1, ..last }
            } else {
                RowId::first_of(revision)
            };
            // Pages may overlap the file and each other, so changes up to `reached` are skipped.
            if revision > reached && revision <= until {
                let is_tombstone = change.version == 0;
                each(last, change.into_row(is_tombstone)?, Some(&page))?;
            }
        }
        reached = reached.max(page.last);
        Ok(())
    })?;
    Ok(reached)
}
