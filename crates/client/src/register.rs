//! A key that lives as long as this process, for the registration of a service.
//!
//! The key has a lease, whose renewals wake no watcher. If the key is gone all the same, after an outage or because
//! somebody has deleted it, it is written again.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::jitter::jittered;
use crate::{Client, Error, KeptLease, KeyRange, LeaseId, Ttl, Value, WriteOptions};

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A key that is kept in the cluster. Dropping this deletes it in the background.
pub struct Registration {
    client: Client,
    error: watch::Receiver<Option<Error>>,
    task: JoinSet<()>,
}

impl Client {
    /// Writes a key, and keeps it until the registration ends. If this process dies, the key goes after `ttl`.
    pub async fn register(&self, key: &str, value: Value, ttl: Duration) -> Result<Registration, Error> {
        let entry = Entry { client: self.clone(), key: key.to_owned(), value, ttl };
        let lease = entry.write().await?;
        let (report, error) = watch::channel(None);
        let mut task = JoinSet::new();
        task.spawn(entry.keep(lease, report));
        Ok(Registration { client: self.clone(), error, task })
    }
}

impl Registration {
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
        self.client.settle().await;
    }
}

struct Entry {
    client: Client,
    key: String,
    value: Value,
    ttl: Duration,
}

impl Entry {
    async fn write(&self) -> Result<KeptLease, Error> {
        let lease = self.client.keep_lease(self.ttl).await?;
        let options = WriteOptions { ttl: Ttl::Lease(lease.id()), ..WriteOptions::default() };
        self.client.put(&self.key, self.value.clone(), &options).await?;
        Ok(lease)
    }

    async fn keep(self, mut lease: KeptLease, report: watch::Sender<Option<Error>>) {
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
            let conflict =
                || Error::Conflict { message: "somebody else has written the key".to_owned(), hint: None };
            notify(report, (entry.lease != Some(lease)).then(conflict));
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
