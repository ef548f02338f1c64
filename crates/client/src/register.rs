//! A key that lives as long as this process, for the registration of a service.
//!
//! The key has a lease, whose renewals wake no watcher. If the key is gone all the same, after an outage or because
//! somebody has deleted it, it is written again, with the last value that it had under this lease.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

use crate::jitter::jittered;
use crate::{Client, Error, KeptLease, KeyRange, KeyValue, LeaseId, Ttl, Value, WriteOptions};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A key that is kept in the cluster. Dropping this deletes it in the background.
#[must_use = "dropping a registration deletes its key"]
pub struct Registration {
    entry: Arc<Entry>,
    error: watch::Receiver<Option<Error>>,
    task: JoinSet<()>,
}

impl Client {
    /// Writes a key, and keeps it until the registration ends. If this process dies, the key goes after `ttl`.
    pub async fn register(&self, key: &str, value: Value, ttl: Duration) -> Result<Registration, Error> {
        let latest = Mutex::new(Version { value, lease: None, revision: 0 });
        let entry = Arc::new(Entry { client: self.clone(), key: key.to_owned(), latest, ttl });
        let lease = entry.write().await?;
        let (report, error) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(entry.clone().keep(lease, report));
        Ok(Registration { entry, error, task })
    }
}

impl Registration {
    /// Changes the value. Unlike after a plain [`Client::put`], the key still ends with this process.
    pub async fn update(&self, value: Value) -> Result<(), Error> {
        let mut latest = self.entry.latest.lock().await;
        *latest = self.entry.put(value, latest.lease.expect("`register` has written the key")).await?;
        Ok(())
    }

    /// The reason for which the key may be missing at the moment.
    pub fn error(&self) -> Option<Error> {
        self.error.borrow().clone()
    }

    /// Waits until the key is lost or is back, and returns [`Registration::error`].
    pub async fn changed(&mut self) -> Option<Error> {
        match self.error.changed().await {
            Ok(()) => self.error(),
            Err(_) => Some(Error::Lost { why: "the runtime is shutting down".to_owned() }),
        }
    }

    /// Deletes the key, unless somebody else has written it since. If no node answers, it goes after its time.
    pub async fn end(mut self) {
        self.task.shutdown().await;
        self.entry.client.settle().await;
    }
}

struct Entry {
    client: Client,
    key: String,
    /// Locked during a write, so that the key is never written again with an older value.
    latest: Mutex<Version>,
    ttl: Duration,
}

struct Version {
    value: Value,
    lease: Option<LeaseId>,
    revision: u64,
}

impl Entry {
    async fn write(&self) -> Result<KeptLease, Error> {
        let lease = self.client.keep_lease(self.ttl).await?;
        let mut latest = self.latest.lock().await;
        *latest = self.put(latest.value.clone(), lease.id()).await?;
        Ok(lease)
    }

    async fn put(&self, value: Value, lease: LeaseId) -> Result<Version, Error> {
        let options = WriteOptions { ttl: Ttl::Lease(lease), ..WriteOptions::default() };
        match self.client.without_queue().put(&self.key, value.clone(), &options).await {
            Ok(written) => {
                Ok(Version { value, lease: Some(lease), revision: written.revision.unwrap_or_default() })
            }
            Err(Error::Server { status: 404, .. }) => Err(Error::Refused {
                message: "the lease has ended, and the key is about to be written again".into(),
                hint: None,
            }),
            Err(error) => Err(error),
        }
    }

    /// Takes over a value that was written with this lease, for example by `bellwether put --ttl keep`.
    async fn adopt(&self, entry: &KeyValue) {
        let mut latest = self.latest.lock().await;
        if entry.lease == latest.lease && entry.revision > latest.revision {
            *latest = Version { value: entry.value.clone(), lease: entry.lease, revision: entry.revision };
        }
    }

    async fn keep(self: Arc<Self>, mut lease: KeptLease, report: watch::Sender<Option<Error>>) {
        loop {
            let loss = tokio::select! {
                lost = lease.lost() => lost,
                () = self.until_missing(lease.id(), &report) => Error::Lost { why: "the key was deleted".to_owned() },
            };
            report.send_replace(Some(loss));

            // The old lease ends only after this write, so that a key which still exists stays without a gap.
            lease = loop {
                match self.write().await {
                    Ok(lease) => break lease,
                    Err(error) => notify(&report, Some(error)),
                };
                tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
            };
            report.send_replace(None);
        }
    }

    /// Waits until the key does not exist. A write by another client is reported, but not overwritten.
    async fn until_missing(&self, lease: LeaseId, report: &watch::Sender<Option<Error>>) {
        let mut view = loop {
            match self.client.view(&KeyRange::key(&self.key)).await {
                Ok(view) => break view,
                Err(_) => tokio::time::sleep(jittered(RETRY_INTERVAL)).await,
            }
        };
        while let Some(entry) = view.get(&self.key) {
            self.adopt(entry).await;
            let conflict = match entry.lease {
                Some(other) if other == lease => None,
                Some(_) => Some("somebody else has written the key"),
                None => Some(
                    "somebody else has written the key without its lease, so it will outlive this process",
                ),
            };
            notify(
                report,
                conflict.map(|message| Error::Conflict { message: message.to_owned(), hint: None }),
            );

            // Errors are ignored here, because the lease renewals report why the cluster is unreachable.
            while view.changed().await.is_err() {
                tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
            }
        }
    }
}

/// Wakes the owner of the registration only if the error has changed.
fn notify(report: &watch::Sender<Option<Error>>, error: Option<Error>) {
    report.send_if_modified(|known| std::mem::replace(known, error.clone()) != error);
}
