//! The changes after a backup, page by page. A backup and the pages after it give the store at any later revision.

use std::collections::BTreeSet;
use std::io;

use bellwether_base::proto::log;
use bellwether_base::types::Revision;
use prost::Message;

use super::EtcdLease;
use super::record::ChangeRecord;
use crate::Store;
use crate::types::HistoryPage;

/// All changes of some consecutive revisions. Continuous backups store this message, so its tags never change.
#[derive(Clone, PartialEq, Message)]
pub struct ChangePage {
    /// The page has the revisions above this one...
    #[prost(uint64, tag = "1")]
    pub after: Revision,
    /// ...up to this one. Both are equal if nothing has changed.
    #[prost(uint64, tag = "2")]
    pub last: Revision,
    /// A time at which the cluster had nothing after `last`, in milliseconds since 1970. 0 if more changes follow.
    #[prost(uint64, tag = "3")]
    pub complete_at_ms: u64,
    /// The times of the revisions from `after` to `last`.
    #[prost(message, repeated, tag = "4")]
    pub times: Vec<RevisionTime>,
    /// A deletion has the version 0.
    #[prost(message, repeated, tag = "5")]
    pub(super) changes: Vec<ChangeRecord>,
    /// The leases of these changes, unless they have ended.
    #[prost(message, repeated, tag = "6")]
    pub(super) leases: Vec<EtcdLease>,
    /// The users and roles at `complete_at_ms`.
    #[prost(message, optional, tag = "7")]
    pub users: Option<log::Users>,
}

/// The time of a revision, and of the revisions after it up to the next such record.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct RevisionTime {
    #[prost(uint64, tag = "1")]
    pub revision: Revision,
    /// The leader's clock, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
}

impl RevisionTime {
    /// The time of a revision, if these sorted records cover it.
    pub fn find(times: &[Self], revision: Revision) -> Option<u64> {
        times[..times.partition_point(|it| it.revision <= revision)].last().map(|it| it.time_ms)
    }
}

impl ChangePage {
    /// A page without changes.
    pub fn at(revision: Revision) -> Self {
        Self { after: revision, last: revision, ..Self::default() }
    }

    /// Adds the next changes, and returns the size of their keys and values.
    pub fn add(&mut self, page: HistoryPage) -> usize {
        let known = self.changes.len();
        self.last = self.last.max(page.upto);
        self.changes.extend(page.rows.into_iter().map(ChangeRecord::from));
        self.changes[known..].iter().map(Message::encoded_len).sum()
    }

    /// Adds the times, leases and users that belong to the changes. `complete_at_ms` is `None` if more of them follow.
    pub fn finish(&mut self, store: &Store, complete_at_ms: Option<u64>) {
        self.times = store.with_times(|times| {
            let samples = times.between(self.after, self.last).iter();
            samples.map(|it| RevisionTime { revision: it.revision, time_ms: it.time_ms }).collect()
        });

        let ids: BTreeSet<i64> = self.changes.iter().map(|kv| kv.lease).filter(|id| *id != 0).collect();
        let clock_ms = store.lease_clock_ms();
        let described = |id| Some(EtcdLease::of(id, store.lease(id)?, clock_ms));
        self.leases = ids.into_iter().filter_map(described).collect();

        self.complete_at_ms = complete_at_ms.unwrap_or(0);
        self.users = complete_at_ms.and_then(|_| store.users().all().cloned());
    }
}

/// Calls its argument for each page, in order.
pub(crate) type Pages =
    Box<dyn Fn(&mut dyn FnMut(ChangePage) -> io::Result<()>) -> io::Result<()> + Send + Sync>;

/// The changes and users that continue a backup.
pub struct IncrementalChanges {
    /// The revision of the backup. The pages may begin earlier.
    pub after: Revision,
    pub pages: Pages,
    /// These users and roles replace those of the backup.
    pub users: Option<log::Users>,
}
