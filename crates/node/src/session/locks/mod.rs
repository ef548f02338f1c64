//! Locks and elections, for all protocols. Both are queues of contenders.
//!
//! Each contender has one key, `name/lease`, which is deleted when its lease ends. The contenders
//! are ordered by the create revisions of their keys. The contender with the oldest key holds the
//! lock, or leads the election.
//!
//! Example: three clients want the lock `jobs`. Their keys are `jobs/7fa`, created at revision 5,
//! `jobs/81c` at 6 and `jobs/83e` at 9. The client of `jobs/7fa` holds the lock. Each of the others
//! waits only for the key directly before its own, so a deleted key wakes one client, not all.
//!
//! A protocol takes a place ([`Session::line_up`]), waits ([`Session::wait_for_turn`]), and gives the place up if its
//! client has gone. [`Contender`] does these steps for clients that may repeat their request.

mod contender;

use std::time::Duration;

use bytes::Bytes;

use crate::watch::limits::RETRY_AFTER;
use crate::watch::{Hub, RefusedWatch, Subject, WatchSpec, WatchStream};
use bellwether_base::env::planted::{Bug, is_planted};
use bellwether_base::error::{Error, Refusal, Result};
use bellwether_base::types::{Consistency, LogId, Revision};
use bellwether_store::{Access, Store};

pub use self::contender::{Acquisition, Contender};
use super::ops::{
    Change, Compare, Comparison, Delete, Deleted, HistoryReader, KeyRange, KeyValue, PageLimit, Put,
    RangeQuery, RangeResult, ReadError, RevisionBounds, Sort, SortBy, Txn, TxnDone, TxnOp, TxnReply, With,
};
use super::{ReadOptions, Session, WriteOptions, Written};

/// The lease of a contender that brings none gets this time to live, as in etcd.
const OWN_LEASE_TTL_S: i64 = 60;
/// A lease is renewed this many times per TTL, so it survives two missed renewals.
const RENEWALS: u32 = 3;
/// The most changes that an observer reads at once.
const OBSERVED_AT_ONCE: PageLimit = PageLimit { rows: 1024, bytes: 1 << 20 };

/// All keys of one queue.
struct Queue {
    prefix: Vec<u8>,
}

/// The key of one contender, identified by its create revision.
#[derive(Clone, Debug)]
pub struct Place {
    pub key: Bytes,
    pub created: Revision,
    pub lease: i64,
    /// The lease was made for this place, not brought by the caller.
    own_lease: bool,
    /// The time to live of the lease, if this node renews it while the contender waits.
    renewed_ttl_s: Option<i64>,
}

/// A place in the queue that was just taken, or that the lease already had.
pub struct QueueEntry {
    pub place: Place,
    /// No other contender is before this place.
    pub first: bool,
    /// The key as it was found, if the lease already had a place.
    pub found: Option<KeyValue>,
    pub revision: Revision,
    pub at: LogId,
}

/// A leader that an observer has seen, and a reader for the changes after that.
pub struct LeaderSeen {
    pub leader: KeyValue,
    reader: HistoryReader,
}

/// The key of a lease's place in a queue, such as `locks/jobs/7fa`.
pub fn key_in_queue(queue: &[u8], lease: i64) -> Bytes {
    Queue::of(queue).key(lease)
}

impl Queue {
    fn of(name: &[u8]) -> Self {
        Self { prefix: [name, b"/"].concat() }
    }

    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        [&self.prefix[..], format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
    }

    fn range(&self) -> KeyRange {
        // The prefix ends with a slash, so there is always a next prefix.
        let end = KeyRange::end_of_prefix(&self.prefix).unwrap_or_default();
        KeyRange::Between(self.prefix.clone().into(), end)
    }

    /// Finds the first or the last contender within the bounds.
    fn end(&self, bounds: RevisionBounds, last: bool) -> RangeQuery {
        let sort = Some(Sort { by: SortBy::CreateRevision, descending: last, after_limit: false });
        RangeQuery { range: self.range(), limit: 1, bounds, sort, ..RangeQuery::default() }
    }

    /// Finds the contender with the oldest key.
    fn head(&self, store: &Store) -> Result<RangeResult, ReadError> {
        store.range(&self.end(RevisionBounds::default(), false))
    }

    /// Finds the contender directly before the one whose key was created at `created`.
    fn before(&self, store: &Store, created: Revision) -> Result<Option<KeyValue>, ReadError> {
        let bounds = RevisionBounds { max_create: created - 1, ..RevisionBounds::default() };
        Ok(store.range(&self.end(bounds, true))?.kvs.pop())
    }

    /// Creates the key of a lease with this value, or finds the existing key. Also finds the first
    /// contender.
    fn line_up(&self, key: &Bytes, lease: i64, value: Bytes) -> Txn {
        let put = Put { key: key.clone(), value, lease, ..Put::default() };
        let found = RangeQuery { range: KeyRange::One(key.clone()), ..RangeQuery::default() };
        let head = || TxnOp::Range(self.end(RevisionBounds::default(), false));
        Txn {
            compares: vec![created_at(key.clone(), 0)],
            success: vec![TxnOp::Put(put), head()],
            failure: vec![TxnOp::Range(found), head()],
        }
    }

    /// Returns the present leader, if there is one, and a reader for the changes after that.
    fn leads(&self, store: &Store) -> Option<Result<LeaderSeen, ReadError>> {
        // Follow first, then read: otherwise a compaction in between could remove changes that the
        // reader needs.
        let mut reader = store.follow();
        match self.head(store) {
            Ok(mut head) => {
                reader.move_to(head.revision);
                head.kvs.pop().map(|leader| Ok(LeaderSeen { leader, reader }))
            }
            Err(error) => Some(Err(error)),
        }
    }
}

fn created_at(key: Bytes, revision: i64) -> Compare {
    let with = With::CreateRevision(revision);
    Compare { range: KeyRange::One(key), comparison: Comparison::Equal, with }
}

/// Makes a transaction that runs `then` only if the key is still the one created at `created`.
fn if_created_at(key: Bytes, created: i64, then: TxnOp) -> Txn {
    Txn { compares: vec![created_at(key, created)], success: vec![then], failure: vec![] }
}

impl Session {
    /// Takes a place in the queue `name`, or finds the place that the lease already has. Lease 0: a
    /// lease is made for the place.
    pub async fn line_up(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
        timeout: Duration,
    ) -> Result<QueueEntry> {
        let queue = Queue::of(name);
        if lease != 0 {
            return self.take_place(&queue, lease, false, value, timeout).await;
        }
        let options = WriteOptions::committed(timeout);
        let (lease, granted) = self.grant_lease(None, OWN_LEASE_TTL_S, options).await?;
        granted.applied()?;
        let taken = self.take_place(&queue, lease, true, value, timeout).await;
        if taken.is_err() {
            // The caller does not know this lease. If it cannot be revoked, it ends by itself.
            let _ = self.revoke_lease(lease, options).await;
        }
        taken
    }

    async fn take_place(
        &self,
        queue: &Queue,
        lease: i64,
        own_lease: bool,
        value: Bytes,
        timeout: Duration,
    ) -> Result<QueueEntry> {
        let key = queue.key(lease);
        let txn = queue.line_up(&key, lease, value);
        let (done, at) = self.txn(txn, WriteOptions::committed(timeout)).await.and_then(Written::applied)?;
        let TxnDone { revision, succeeded, replies } = done;
        let unexpected_reply =
            || Error::Unknown { why: "the request to join the queue got an unexpected reply".to_owned() };
        let [own, TxnReply::Range(head)] = &replies[..] else { return Err(unexpected_reply()) };
        let found = match own {
            TxnReply::Range(found) => found.kvs.first().cloned(),
            _ => None,
        };
        let created = match (succeeded, &found) {
            (true, _) => revision,
            (false, Some(found)) => found.create_revision,
            (false, None) => return Err(unexpected_reply()),
        };
        let first = head.kvs.first().is_none_or(|head| head.create_revision == created);
        let place =
            Place { key, created, lease, own_lease, renewed_ttl_s: own_lease.then_some(OWN_LEASE_TTL_S) };
        Ok(QueueEntry { place, first, found, revision, at })
    }

    /// Like [`Session::await_turn`], and keeps the lease alive meanwhile unless that is left to the client.
    pub async fn wait_for_turn(&self, name: &[u8], place: &Place, timeout: Duration) -> Result<()> {
        tokio::select! { biased;
            turn = self.await_turn(name, place, timeout) => turn,
            lost = self.keep_own_lease(place, timeout) => Err(lost),
        }
    }

    /// Returns when all contenders before this place are gone, or when the place itself is gone.
    /// This member's store is enough to decide that, even if it is behind: no contender can come in
    /// before this place, and a deleted key does not come back.
    pub(crate) async fn await_turn(&self, name: &[u8], place: &Place, timeout: Duration) -> Result<()> {
        let queue = Queue::of(name);
        let min_revision = Some(place.created);
        let options =
            ReadOptions { consistency: Consistency::Local, min_revision, timeout, awaits_leader: false };
        self.readable(options).await?;
        let keys = queue.range();
        self.await_authorized("watch", Access::Read(&keys), |node| Self::await_head(node, &queue, place))
            .await?
    }

    async fn await_head(node: &crate::Shared, queue: &Queue, place: &Place) -> Result<()> {
        while let Some(before) = queue.before(&node.store, place.created).map_err(|error| error.at(None))? {
            // Watch first, then check: otherwise a deletion in between would wake nobody.
            let mut deletions = deletions_of(&node.contenders, [&before.key, &place.key])?;
            let exists = |key, created| key_exists(&node.store, key, created).map_err(|error| error.at(None));
            if exists(&before.key, before.create_revision)? && exists(&place.key, place.created)? {
                deletions.next().await.map_err(|_| {
                    node.health
                        .require_no_alarm()
                        .and(node.health.require_not_held())
                        .err()
                        .unwrap_or(Error::Stopping)
                })?;
            }
            if !exists(&place.key, place.created)? || is_planted(Bug::WaiterJumpsTheQueue) {
                break;
            }
        }
        Ok(())
    }

    /// Whether the contender's key still exists. The key is deleted when its lease ends.
    pub async fn holds(&self, place: &Place, timeout: Duration) -> Result<bool> {
        self.readable(ReadOptions::newest(false, timeout)).await?;
        self.has_place(place)
    }

    /// Like [`Session::holds`], by this node's store as it is.
    fn has_place(&self, place: &Place) -> Result<bool> {
        let exists = self.read_authorized("get", Access::ReadKey(&place.key), |node| {
            key_exists(&node.store, &place.key, place.created)
        })?;
        exists.map_err(|error| error.at(None))
    }

    /// Keeps the lease of this place alive, and returns when it is lost. Never returns for a lease that its client
    /// renews.
    pub(crate) async fn keep_own_lease(&self, place: &Place, timeout: Duration) -> Error {
        let Some(ttl_s) = place.renewed_ttl_s else { return std::future::pending().await };
        loop {
            tokio::time::sleep(Duration::from_secs(ttl_s.unsigned_abs()) / RENEWALS).await;
            if let Err(gone @ Error::Refused(Refusal::LeaseNotFound)) =
                self.renew_lease(place.lease, timeout).await
            {
                return gone;
            }
        }
    }

    /// Gives up a place. If this fails, the key is deleted when its lease ends.
    pub async fn leave_line(&self, place: &Place, timeout: Duration) {
        let _ = match place.own_lease {
            true => self.revoke_lease(place.lease, WriteOptions::committed(timeout)).await.map(drop),
            false => {
                self.give_up_place(place.key.clone(), place.created.cast_signed(), timeout).await.map(drop)
            }
        };
    }

    /// Deletes the key if it is still the one created at `created`.
    pub async fn give_up_place(
        &self,
        key: Bytes,
        created: i64,
        timeout: Duration,
    ) -> Result<(TxnDone, LogId)> {
        let delete = Delete { range: KeyRange::One(key.clone()), prev_kv: false };
        let txn = if_created_at(key, created, TxnOp::Delete(delete));
        self.txn(txn, WriteOptions::committed(timeout)).await?.applied()
    }

    /// Sets the value of the key if it is still the one created at `created`. The reply says
    /// whether it was. Lease 0: the key keeps its lease.
    pub async fn proclaim(
        &self,
        key: Bytes,
        created: i64,
        lease: i64,
        value: Bytes,
        timeout: Duration,
    ) -> Result<(TxnDone, LogId)> {
        let put = Put { key: key.clone(), value, lease, ignore_lease: lease == 0, ..Put::default() };
        let txn = if_created_at(key, created, TxnOp::Put(put));
        self.txn(txn, WriteOptions::committed(timeout)).await?.applied()
    }

    /// Sets the value of a lease's place, if it has one.
    async fn set_value_of_place(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
        timeout: Duration,
    ) -> Result<()> {
        let key = Queue::of(name).key(lease);
        let put = TxnOp::Put(Put { key: key.clone(), value, lease, ..Put::default() });
        let txn = Txn { compares: vec![created_at(key, 0)], success: vec![], failure: vec![put] };
        self.txn(txn, WriteOptions::committed(timeout)).await?.applied().map(drop)
    }

    /// Returns the holder of the lock, or the leader of the election, if there is one, and the
    /// number of all contenders.
    pub async fn leader_of(&self, name: &[u8], timeout: Duration) -> Result<RangeResult> {
        self.readable(ReadOptions::newest(is_planted(Bug::ElectionReadLocally), timeout)).await?;
        let queue = Queue::of(name);
        let head =
            self.read_authorized("range", Access::Read(&queue.range()), |node| queue.head(&node.store))?;
        head.map_err(|error| error.at(None))
    }

    /// Deletes the place of a lease.
    pub async fn leave_queue(
        &self,
        name: &[u8],
        lease: i64,
        options: WriteOptions,
    ) -> Result<Written<Deleted>> {
        let range = KeyRange::One(Queue::of(name).key(lease));
        self.delete(Delete { range, prev_kv: false }, None, options).await
    }

    /// Waits until the election has a leader.
    pub async fn next_leader(&self, name: &[u8]) -> Result<LeaderSeen> {
        let queue = Queue::of(name);
        let keys = queue.range();
        let seen = self.await_authorized("watch", Access::Read(&keys), |node| {
            node.reads.poll_until(|store| queue.leads(store))
        });
        seen.await??.map_err(|error| error.at(None))
    }

    /// Waits for the next value that this leader proclaims. `None`: the leader no longer leads, or
    /// a snapshot from another member replaced the changes that this observer needs. In both cases
    /// [`Session::next_leader`] finds the present leader and value.
    pub async fn next_value(&self, seen: &mut LeaderSeen) -> Result<Option<KeyValue>> {
        let key = seen.leader.key.clone();
        let next = self.await_authorized("watch", Access::ReadKey(&key), |node| {
            node.reads.poll_until(|_| next_value(seen))
        });
        next.await??.map_err(|error| error.at(None))
    }
}

fn key_exists(store: &Store, key: &[u8], created: Revision) -> Result<bool, ReadError> {
    Ok(store.get(key, None)?.is_some_and(|now| now.create_revision == created))
}

/// A stream that has a message as soon as one of these keys may have been deleted.
fn deletions_of(hub: &Hub, keys: [&Bytes; 2]) -> Result<WatchStream> {
    let refused = |why: RefusedWatch| Error::Overloaded { why: why.to_string(), retry_after: RETRY_AFTER };
    let mut stream = hub.open_stream().map_err(refused)?;
    for key in keys {
        let subject =
            Subject { range: KeyRange::One(key.clone()), puts: false, deletes: true, previous: false };
        stream.create(WatchSpec { id: None, subject, start: None, progress: false }).map_err(refused)?;
    }
    Ok(stream)
}

/// `None`: there is no change of the leader's key yet.
fn next_value(LeaderSeen { leader, reader }: &mut LeaderSeen) -> Option<Result<Option<KeyValue>, ReadError>> {
    loop {
        let page = match reader.read(OBSERVED_AT_ONCE) {
            Ok(page) => page,
            Err(ReadError::Compacted { .. }) => return Some(Ok(None)),
            Err(error) => return Some(Err(error)),
        };
        if page.rows.is_empty() {
            return None;
        }
        let change = page.rows.into_iter().map(|row| row.change).find(|change| *change.key() == leader.key);
        reader.move_to(change.as_ref().map_or(page.upto, Change::revision));
        match change {
            Some(Change::Put(kv)) => return Some(Ok(Some(kv))),
            Some(Change::Delete { .. }) => return Some(Ok(None)),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_as_etcd_names_them() {
        let queue = Queue::of(b"jobs");
        assert_eq!(queue.key(0x7fa), "jobs/7fa");
        assert_eq!(queue.key(-95), "jobs/-5f");
        assert_eq!(queue.key(i64::MIN), "jobs/-8000000000000000");
        assert_eq!(queue.range(), KeyRange::Between("jobs/".into(), "jobs0".into()));
        assert_eq!(Queue::of(b"").range(), KeyRange::Between("/".into(), "0".into()));
    }
}
