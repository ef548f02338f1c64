//! A request for a lock or an election that its client may repeat.
//!
//! A client may leave while it waits, its lease may end, and it may send its request again. So the wait is a
//! task of its own, which cleans up when the client has gone. A repeated request with the same lease takes
//! over the place of the earlier request, by writing its key again. The earlier request then no longer deletes
//! the place when it ends.
//!
//! Example: a client waits for lock `jobs` with lease 7fa, and its connection breaks. It sends the request
//! again, to another node. The key `locks/jobs/7fa` was created at revision 5 and is now written at revision 9.
//! The first node notices that the client has gone, and deletes the key only if it was last written at
//! revision 5. So the client keeps its place.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Place, if_created_at};
use crate::session::ops::{Condition, Delete, Granted, KeyRange, Put, TxnOp};
use crate::session::{Session, WriteOptions};
use bellwether_base::error::{Error, Result};
use bellwether_base::types::Revision;

/// A client's request for a place in a queue.
pub struct Contender {
    pub session: Session,
    /// Grants the lease and sets the value if the request has an idempotency key. Then a repetition gets the same
    /// lease, and so the same place, and does not replace a value that was proclaimed since.
    pub keyed: Option<Session>,
    pub queue: Vec<u8>,
    pub value: Bytes,
    /// The time for which the client waits for its turn.
    pub wait: Duration,
    /// The time for each read and write.
    pub timeout: Duration,
    /// The client's lease. Without one, a lease of `ttl_s` is granted.
    pub lease: Option<i64>,
    pub ttl_s: i64,
}

/// A place at the head of its queue.
pub struct Acquisition {
    pub lease: i64,
    pub ttl_s: i64,
    pub fencing_token: Revision,
    pub revision: Revision,
}

/// The change that a request must undo if its client does not get the lock.
enum Undo {
    Nothing,
    /// Revoke the lease, which no other request knows.
    Lease(i64),
    /// Delete the key of the place, unless a later request has written it after this revision.
    Key(Bytes, Revision),
}

impl Contender {
    /// Returns when the client is at the head of the queue. `None`: another client still is, and this one has left.
    pub async fn contend(self) -> Result<Option<Acquisition>> {
        let (mut client, reply) = oneshot::channel();
        tokio::spawn(async move {
            let mut undo = Undo::Nothing;
            let served = self.serve(&mut undo, client.closed()).await;
            if !matches!(served, Ok(Some(_))) {
                // No place may remain when the client hears that it does not have the lock.
                self.leave(std::mem::replace(&mut undo, Undo::Nothing)).await;
            }
            if client.send(served).is_err() {
                self.leave(undo).await;
            }
        });
        reply.await.unwrap_or(Err(Error::Stopping))
    }

    async fn serve(
        &self,
        undo: &mut Undo,
        client_gone: impl Future<Output = ()>,
    ) -> Result<Option<Acquisition>> {
        let Self { session, queue, timeout, .. } = self;
        let (deadline, mut client_gone) = (Instant::now() + self.wait, std::pin::pin!(client_gone));

        // A client that does not want to wait needs no place in the queue to learn that it would have to.
        if self.wait.is_zero() && self.keyed.is_none() {
            let head = session.leader_of(queue, *timeout).await?.kvs.pop();
            if head.is_some_and(|head| Some(head.lease) != self.lease) {
                return Ok(None);
            }
        }

        let (lease, mut ttl_s) = self.begin_lease(undo).await?;
        if let Some(keyed) = &self.keyed {
            keyed.for_part("value").set_value_of_place(queue, lease, self.value.clone(), *timeout).await?;
        }
        loop {
            // This write is never given up half-way, because it could still put the client into the queue.
            let Some((place, is_first)) = self.line_up(lease, undo).await? else { continue };
            let place = Place { renewed_ttl_s: Some(ttl_s), ..place };
            if !is_first {
                tokio::select! { biased;
                    turn = session.wait_for_turn(queue, &place, *timeout) => turn?,
                    () = &mut client_gone => return Err(Error::Stopping),
                    () = tokio::time::sleep_until(deadline) => return Ok(None),
                }
                // This node has applied the renewal when it is answered, so no read index is needed to see the place.
                ttl_s = session.renew_lease(lease, *timeout).await?;
                if !session.has_place(&place)? {
                    // An earlier request of this client has given up the place.
                    continue;
                }
            }
            let (fencing_token, revision) = (place.created, session.revision().max(place.created));
            return Ok(Some(Acquisition { lease, ttl_s, fencing_token, revision }));
        }
    }

    /// Renews the client's lease, or grants one. Returns its id and its time to live.
    async fn begin_lease(&self, undo: &mut Undo) -> Result<(i64, i64)> {
        if let Some(lease) = self.lease {
            return Ok((lease, self.session.renew_lease(lease, self.timeout).await?));
        }
        let granting = self.keyed.as_ref().unwrap_or(&self.session);
        let (lease, granted) =
            granting.grant_lease(None, self.ttl_s, WriteOptions::committed(self.timeout)).await?;
        let (Granted { ttl_s, .. }, _) = granted.applied()?;
        if self.keyed.is_none() {
            *undo = Undo::Lease(lease);
        }
        Ok((lease, ttl_s))
    }

    /// Takes a place in the queue, or takes it over from an earlier request with the same lease. Returns also
    /// whether the place is the first one. `None`: the earlier request has just given it up.
    async fn line_up(&self, lease: i64, undo: &mut Undo) -> Result<Option<(Place, bool)>> {
        let lined_up = self.session.line_up(&self.queue, lease, self.value.clone(), self.timeout).await?;
        let place = lined_up.place;
        let mut written = place.created;
        if lined_up.found.is_some() {
            let (value, ignore_value) = match self.keyed {
                Some(_) => (Bytes::new(), true),
                None => (self.value.clone(), false),
            };
            let put = Put { key: place.key.clone(), value, ignore_value, lease, ..Put::default() };
            let txn = if_created_at(place.key.clone(), place.created.cast_signed(), TxnOp::Put(put));
            let (done, _) = self.session.txn(txn, WriteOptions::committed(self.timeout)).await?.applied()?;
            if !done.succeeded {
                return Ok(None);
            }
            written = done.revision;
        }

        if !matches!(undo, Undo::Lease(_)) {
            *undo = Undo::Key(place.key.clone(), written);
        }
        Ok(Some((place, lined_up.first)))
    }

    /// Gives up the place. If this fails, the place ends with its lease.
    async fn leave(&self, undo: Undo) {
        let options = WriteOptions::committed(self.timeout);
        match undo {
            Undo::Nothing => {}
            Undo::Lease(lease) => drop(self.session.revoke_lease(lease, options).await),
            Undo::Key(key, written) => {
                let delete = Delete { range: KeyRange::One(key), prev_kv: false };
                drop(self.session.delete(delete, Some(Condition::ModRevision(written)), options).await);
            }
        }
    }
}
