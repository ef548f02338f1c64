//! The changes after a backup, page by page. A backup and the pages after it give the store at any later revision.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use prost::Message;

use super::EtcdLease;
use super::record::ChangeRecord;
use crate::Store;
use crate::model::HistoryPage;
use bellwether_base::proto::log;
use bellwether_base::types::Revision;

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
}

/// Encodes a [`ChangePage`] while its changes are read, so that a revision with millions of them is in memory only once.
///
/// Protobuf has no frame around a message. So pages that have only some of the fields, one after the other, are the
/// encoding of the whole page.
pub struct ChangePageEncoder {
    after: Revision,
    last: Revision,
    /// The encoded changes, and their size.
    chunks: Vec<Bytes>,
    bytes: usize,
    leases: BTreeSet<i64>,
}

impl ChangePageEncoder {
    /// Begins a page with the changes after this revision.
    pub fn after(after: Revision) -> Self {
        Self { after, last: after, chunks: Vec::new(), bytes: 0, leases: BTreeSet::new() }
    }

    /// The size of the changes so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next changes.
    pub fn add(&mut self, page: HistoryPage) {
        self.last = self.last.max(page.upto);
        let changes: Vec<_> = page.rows.into_iter().map(ChangeRecord::from).collect();
        self.leases.extend(changes.iter().map(|kv| kv.lease).filter(|id| *id != 0));
        let chunk = ChangePage { changes, ..ChangePage::default() }.encode_to_vec();
        self.bytes += chunk.len();
        self.chunks.push(chunk.into());
    }

    /// Adds the times, leases and users that belong to the changes, and returns the encoded page in chunks.
    /// `complete_at_ms` is `None` if more changes follow.
    pub fn finish(self, store: &Store, complete_at_ms: Option<u64>) -> Vec<Bytes> {
        let Self { after, last, mut chunks, leases, .. } = self;
        let times = store.with_times(|times| {
            let samples = times.between(after, last).iter();
            samples.map(|it| RevisionTime { revision: it.revision, time_ms: it.time_ms }).collect()
        });

        let clock_ms = store.lease_clock_ms();
        let described = |id| Some(EtcdLease::of(id, store.lease(id)?, clock_ms));
        let leases = leases.into_iter().filter_map(described).collect();
        let users = complete_at_ms.and_then(|_| store.users().all().cloned());

        // In the order of their tags, the fields have the same bytes as in a page that is encoded at once.
        let complete_at_ms = complete_at_ms.unwrap_or(0);
        let head = ChangePage { after, last, complete_at_ms, times, ..ChangePage::default() };
        chunks.insert(0, head.encode_to_vec().into());
        chunks.push(ChangePage { leases, users, ..ChangePage::default() }.encode_to_vec().into());
        chunks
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
