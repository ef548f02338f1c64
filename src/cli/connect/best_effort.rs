//! Best-effort reads that only serve a note on standard error, such as the time to live of a key.
//!
//! A note must not make a command fail or wait. So these reads have a short timeout, and if one fails, for example for
//! lack of a permission, there is no note.

use std::time::Duration;

use bellwether_client::{Client, KeyRange, KeyValue, LeaseId, ReadOptions};
use futures::future::join_all;

use crate::cli::connect::ranges;
use crate::cli::ui::output::{self, Format};

/// A cluster without a quorum cannot report how long a lease has left, but still serves a local read.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The keys whose time to live is shown. More lines would push a list off the screen.
const MAX_NOTES: usize = 10;

async fn read<T, E>(call: impl Future<Output = Result<T, E>>) -> Option<T> {
    tokio::time::timeout(READ_TIMEOUT, call).await.ok()?.ok()
}

/// The key as it was at this revision. The inner `None` means that it did not exist.
pub(crate) async fn key_at(client: &Client, key: &str, revision: u64) -> Option<Option<KeyValue>> {
    let page = read(client.pages(&KeyRange::key(key), &at(revision)).next()).await?;
    Some(page.and_then(|page| page.entries.into_iter().next()))
}

fn at(revision: u64) -> ReadOptions {
    ReadOptions { revision: Some(revision), min_revision: Some(revision), ..local() }
}

fn local() -> ReadOptions {
    ReadOptions { linearizable: false, ..ReadOptions::default() }
}

/// The number of keys with this prefix.
pub(crate) async fn count(client: &Client, prefix: &str) -> Option<u64> {
    read(ranges::count(client, &KeyRange::prefix(prefix), &local())).await
}

/// Whether the write at this revision has replaced a value with a time to live.
pub(crate) async fn had_ttl(client: &Client, key: &str, written_at: u64) -> bool {
    let page = read(client.pages(&KeyRange::key(key), &at(written_at - 1)).keys_only().next()).await;
    page.flatten().is_some_and(|page| page.entries.iter().any(|entry| entry.lease.is_some()))
}

pub(crate) fn removed_ttl(key: &str) -> String {
    format!("note: {key:?} had a time to live (TTL), and now stays until it is deleted")
}

/// The keys with a time to live among those that a command shows.
pub(crate) struct ExpiringKeys {
    /// The output is for people. Programs find the lease in the JSON.
    is_wanted: bool,
    first: Vec<(String, LeaseId)>,
    others: u64,
}

impl ExpiringKeys {
    pub(crate) fn for_format(format: Format) -> Self {
        Self { is_wanted: format == Format::Table, first: Vec::new(), others: 0 }
    }

    pub(crate) fn add(&mut self, key: impl ToString, lease: Option<LeaseId>) {
        match lease.filter(|_| self.is_wanted) {
            Some(lease) if self.first.len() < MAX_NOTES => self.first.push((key.to_string(), lease)),
            Some(_) => self.others += 1,
            None => {}
        }
    }

    /// Without a client, as for a backup, the time that is left is not known.
    pub(crate) async fn note(self, client: Option<&Client>) {
        let leases =
            join_all(self.first.iter().map(async |(_, lease)| read(client?.lease(*lease)).await)).await;
        for ((key, id), lease) in self.first.iter().zip(leases) {
            output::note(match lease.flatten() {
                Some(lease) => {
                    let (left, ttl) = (lease.remaining.as_secs(), lease.ttl.as_secs());
                    format!("note: {key:?} expires in {left}s (TTL {ttl}s, lease {id})")
                }
                None => format!("note: {key:?} expires with the lease {id}"),
            });
        }
        if self.others > 0 {
            let others = output::keys(self.others);
            output::note(format_args!(
                "note: {others} more with a TTL; --output json shows the lease of each key"
            ));
        }
    }
}
