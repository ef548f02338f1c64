//! Finds the lease with which an old value can come back, by the rule of a node's revert.

use bellwether_client::{Client, Entry, Error, KeyRange, KeyValue, LeaseId, ReadOptions};
use bellwether_node::session::{TTL_VERSIONS, is_implicit_lease};

use crate::cli::connect::ranges::unless_denied;

/// The key at this revision, without its value. `None` also if that revision is compacted.
pub(crate) async fn key_at(client: &Client, key: &str, revision: u64) -> Result<Option<KeyValue>, Error> {
    let options =
        ReadOptions { revision: Some(revision), min_revision: Some(revision), ..ReadOptions::default() };
    match client.pages(&KeyRange::key(key), &options).keys_only().next().await {
        Err(Error::Compacted { .. }) => Ok(None),
        page => Ok(page?.and_then(|page| page.entries.into_iter().next())),
    }
}

/// The lease of a key that was read as bytes, which do not come with it.
pub(crate) async fn of(
    client: &Client,
    key: &str,
    present: Option<&Entry>,
) -> Result<Option<LeaseId>, Error> {
    // The revision of the last write may be compacted, so this reads at the one that has shown it.
    let Some(revision) = present.and_then(|present| present.store_revision) else { return Ok(None) };
    Ok(key_at(client, key, revision).await?.and_then(|it| it.lease))
}

/// Whether the key's lease is only its time to live, rather than that of a program which renews it.
pub(crate) async fn is_ttl(client: &Client, key: &str, lease: LeaseId) -> Result<bool, Error> {
    if is_implicit_lease(key.as_bytes(), lease.number()) {
        return Ok(true);
    }
    // The keys of a transaction share their TTL, whose id names only the first of them.
    let mut keys =
        unless_denied(client.lease(lease).await)?.flatten().into_iter().flat_map(|lease| lease.keys);
    Ok(keys.any(|key| is_implicit_lease(key.as_bytes(), lease.number())))
}

/// The lease of a time to live ends when its key is written with a newer one. Returns the last of those, if it lives.
/// `present` is the key at the revision `since`.
pub(crate) async fn newer_ttl(
    client: &Client,
    old: &KeyValue,
    present: Option<&KeyValue>,
    since: Option<u64>,
) -> Result<Option<LeaseId>, Error> {
    let is_ttl = |lease: &LeaseId| is_implicit_lease(old.key.as_bytes(), lease.number());
    let Some(key) = old.key.as_str().filter(|_| old.lease.as_ref().is_some_and(is_ttl)) else {
        return Ok(None);
    };

    let mut last = present.and_then(|present| present.lease);
    if last.is_none() {
        // The last changes have deleted the key, or have made it permanent.
        let history =
            client.history(key, TTL_VERSIONS - 1, since.map(|since| since.saturating_add(1))).await?;
        for change in history.into_iter().flat_map(|history| history.versions) {
            last = key_at(client, key, change.revision - 1).await?.and_then(|before| before.lease);
            if last.is_some() {
                break;
            }
        }
    }
    let Some(last) = last.filter(is_ttl) else { return Ok(None) };
    Ok(client.lease(last).await?.map(|_| last))
}

/// The lease of the old value, or its successor. `None` if the value had none, or if it has ended.
pub(crate) async fn living(client: &Client, old: &KeyValue) -> Result<Option<LeaseId>, Error> {
    let Some(lease) = old.lease else { return Ok(None) };
    if client.lease(lease).await?.is_some() {
        Ok(Some(lease))
    } else {
        newer_ttl(client, old, None, None).await
    }
}
