//! The requests of an instance to its group. Each outlasts any outage, and none decides anything.

use std::cell::Cell;
use std::time::Duration;

use bellwether_client::{
    Client, Compare, Error, Held, Is, KeyRange, LockOptions, Op, ReadOptions, Txn, Value, WriteOptions,
};

use super::instance::Peers;
use super::source::{Snapshot, Source};
use crate::cli::connect::follow::{Outage, pause_after};
use crate::cli::group::{Attempt, Group, Identity, Outcome, Record, Status};

/// After this time, the keys of an instance that was killed are gone, and so is its turn. It outlasts an election.
pub(super) const TTL: Duration = Duration::from_secs(10);

pub(super) struct Member<'a> {
    pub group: &'a Group,
    pub identity: Identity,
    /// Its reads need a quorum, even with `--local`.
    client: &'a Client,
    lock: Cell<Option<Held>>,
    /// The revision of the attempt that the last claim has read. `None` if there was none.
    seen: Cell<Option<u64>>,
    /// The store's revision at that read.
    read_at: Cell<u64>,
}

impl<'a> Member<'a> {
    pub(super) fn new(group: &'a Group, client: &'a Client) -> Self {
        Self {
            group,
            identity: Identity::of_this_process(),
            client,
            lock: Cell::default(),
            seen: Cell::default(),
            read_at: Cell::default(),
        }
    }

    pub(super) async fn claim(&self, source: &Source<'_>) -> (Snapshot, Peers) {
        self.persist(async || {
            let lock = match self.lock.take() {
                Some(lock) => lock,
                None => {
                    self.client.lock(&self.group.lock_name(), &LockOptions { ttl: TTL, wait: None }).await?
                }
            };
            self.lock.set(Some(lock));

            tokio::try_join!(source.read(self.client, None), self.peers())
        })
        .await
    }

    /// Returns false unless the attempt is known to be written.
    pub(super) async fn record(&self, attempt: &Attempt) -> bool {
        let key = self.group.attempt_key();
        let unchanged = match self.seen.get() {
            Some(revision) => Compare::revision(&key, Is::Equal, revision),
            None => Compare::missing(&key),
        };
        let lock = self.lock.take().expect("a record follows a claim");
        let written = lock.txn(&Txn::new().when(unchanged).then(Op::put(&key, value_of(attempt)))).await;
        if !matches!(written, Err(Error::Lost { .. })) {
            self.lock.set(Some(lock));
        }

        match written {
            Ok(reply) => reply.succeeded,
            Err(error) => {
                Outage::default().note_with(&error, "the restart has to wait");
                pause_after(self.client, &error).await;
                false
            }
        }
    }

    /// This needs no lock, so an instance that has lost it in an outage still lifts the halt of its own attempt.
    pub(super) async fn finish(&self, conclusion: Option<(Attempt, Outcome)>) {
        if let Some((attempt, outcome)) = conclusion {
            let key = self.group.attempt_key();
            let unchanged = Compare::value(&key, Is::Equal, &value_of(&attempt));
            let txn =
                Txn::new().when(unchanged).then(Op::put(&key, value_of(&Attempt { outcome, ..attempt })));
            self.persist(async || self.client.txn(&txn, &WriteOptions::default()).await).await;
        }
        self.release();
    }

    /// Releases the lock in the background.
    pub(super) fn release(&self) {
        self.lock.take();
    }

    /// Waits until the attempt is no longer the one that the last claim has read.
    pub(super) async fn until_attempt_changes(&self) {
        let key = self.group.attempt_key();
        self.persist(async || {
            let mut view = self.client.view(&KeyRange::key(&key)).await?;
            while view.get(&key).map(|entry| entry.revision) == self.seen.get() {
                view.changed().await?;
            }
            Ok(())
        })
        .await;
    }

    /// Waits until a key of the group has changed since the last claim.
    pub(super) async fn until_group_changes(&self) {
        let change = async {
            let prefix = KeyRange::prefix(self.group.prefix());
            self.client.watch(&prefix, Some(self.read_at.get())).await?.next().await
        };
        // The next claim reports the error if it lasts.
        if let Err(error) = change.await {
            pause_after(self.client, &error).await;
        }
    }

    /// Reads the keys of the group. Foreign keys and values are ignored.
    async fn peers(&self) -> Result<Peers, Error> {
        let listing =
            self.client.list(&KeyRange::prefix(self.group.prefix()), &ReadOptions::default()).await?;
        let (mut peers, mut seen) = (Peers::default(), None);
        for entry in listing.entries {
            match entry.key.as_str().and_then(Group::of_key).filter(|(group, _)| group == self.group) {
                Some((_, Record::Attempt)) => {
                    peers.attempt = entry.value.parse().ok();
                    seen = Some(entry.revision);
                }
                Some((_, Record::Status)) => {
                    let Ok(status) = entry.value.parse::<Status>() else { continue };
                    peers.last_join = peers.last_join.max(status.ready.then_some(entry.create_revision));
                    if status.instance != self.identity {
                        peers.add(status);
                    }
                }
                None => {}
            }
        }
        self.seen.set(seen);
        self.read_at.set(listing.revision);
        Ok(peers)
    }

    /// The latest attempt. `client` decides whether that needs a quorum.
    pub(super) async fn attempt(&self, client: &Client) -> Result<Option<Attempt>, Error> {
        let entry = client.get(&self.group.attempt_key(), &ReadOptions::default()).await?;
        Ok(entry.and_then(|entry| entry.value.parse().ok()))
    }

    async fn persist<T>(&self, mut request: impl AsyncFnMut() -> Result<T, Error>) -> T {
        let mut outage = Outage::default();
        loop {
            match request().await {
                Ok(result) => return result,
                Err(error) => {
                    outage.note_with(
                        &error,
                        &format!("the command keeps running, and the group {} waits", self.group),
                    );
                    pause_after(self.client, &error).await;
                }
            }
        }
    }
}

pub(super) fn value_of(record: &impl serde::Serialize) -> Value {
    Value::of(record).expect("a record is JSON")
}
