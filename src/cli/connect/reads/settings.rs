//! Tells the settings in a folder from the keys of running programs, such as locks, heartbeats and registrations.
//!
//! A key without a lease is a setting. So is a *hotfix*: after `put db/host '"db-2"' --ttl 1h`, the key has a lease, but
//! programs still need it. Only the history shows the difference: a hotfix has had a version without a lease since it
//! was created, and a heartbeat has not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bellwether_client::{Client, Error, Key, KeyValue, KeyVersion, LeaseId};
use bellwether_node::session::is_implicit_lease;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;

use super::{Call, Keys};

/// The last versions of a key that are searched for one without a lease. The first version is, too.
const VERSIONS: usize = 8;
const CONCURRENT_READS: usize = 8;
/// If a key's history is compacted, a shorter TTL than this is taken for that of a heartbeat.
const SHORTEST_HOTFIX: Duration = Duration::from_secs(5 * 60);
const LEASES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Setting,
    /// A key that was created with a TTL, such as a heartbeat.
    Expiring,
    /// A key with the lease of a program.
    Held,
}

/// The keys that were read in a folder.
pub(crate) struct Folder {
    pub prefix: String,
    pub keys: Vec<(KeyValue, Role)>,
}

/// Remembers the keys of the last read of each folder. So a heartbeat costs no further requests, and a hotfix stays one
/// after a compaction.
#[derive(Clone, Default)]
pub(crate) struct FolderReader(BTreeMap<String, BTreeMap<Key, Known>>);

#[derive(Clone)]
struct Known {
    create_revision: u64,
    version: u64,
    is_setting: bool,
}

impl FolderReader {
    /// As [`FolderReader::read`], for several folders.
    pub(crate) async fn read_all(
        &mut self,
        client: &Client,
        keys: &mut Keys,
        prefixes: &[String],
    ) -> Result<Vec<Folder>, Error> {
        let mut folders = Vec::new();
        for prefix in prefixes {
            folders.push(Folder { prefix: prefix.clone(), keys: self.read(client, keys, prefix).await? });
        }
        Ok(folders)
    }

    /// Reads a folder at the revision of `keys`, and adds it to them.
    pub(crate) async fn read(
        &mut self,
        client: &Client,
        keys: &mut Keys,
        folder: &str,
    ) -> Result<Vec<(KeyValue, Role)>, Error> {
        let entries = keys.read(client, Call::List(folder.to_owned())).await?;
        let revision = keys.revision.expect("a folder was read");
        let earlier = self.0.get(folder);
        let verdicts = stream::iter(&entries).map(|entry| {
            is_setting(client, entry, revision, earlier.and_then(|known| known.get(&entry.key)))
        });
        let verdicts: Vec<Option<bool>> = verdicts.buffered(CONCURRENT_READS).try_collect().await?;

        // The keys of a transaction share their TTL, whose id names only the first of them.
        let own_ttl =
            |it: &KeyValue| it.lease.filter(|lease| is_implicit_lease(it.key.as_bytes(), lease.number()));
        let ttls = BTreeSet::from_iter(entries.iter().filter_map(own_ttl));
        let unknown = entries.iter().zip(&verdicts).filter(|(_, verdict)| verdict.is_none());
        let short = short_ttls(
            client,
            unknown.filter_map(|(it, _)| it.lease.filter(|it| ttls.contains(it))).collect(),
        )
        .await;

        let mut known = BTreeMap::new();
        let mut found = Vec::new();
        for (entry, verdict) in entries.into_iter().zip(verdicts) {
            let KeyValue { create_revision, version, lease, .. } = entry;
            let role = match (verdict, lease.filter(|lease| ttls.contains(lease))) {
                (Some(true), _) => Role::Setting,
                (_, None) => Role::Held,
                (Some(false), Some(_)) => Role::Expiring,
                (None, Some(lease)) if short.contains(&lease) => Role::Expiring,
                (None, Some(_)) => Role::Setting,
            };
            // A guess is not remembered, because the key's next write tells more.
            known.extend(
                verdict.map(|is_setting| (entry.key.clone(), Known { create_revision, version, is_setting })),
            );
            found.push((entry, role));
        }
        self.0.insert(folder.to_owned(), known);
        Ok(found)
    }
}

/// The leases that are known to be too short for a hotfix. Only a leader can tell, and `--local` must work without one.
async fn short_ttls(client: &Client, leases: BTreeSet<LeaseId>) -> BTreeSet<LeaseId> {
    let is_short = |id| async move {
        matches!(client.lease(id).await, Ok(Some(lease)) if lease.ttl < SHORTEST_HOTFIX).then_some(id)
    };
    let found = stream::iter(leases).map(is_short).buffered(CONCURRENT_READS);
    found.take_until(sleep(LEASES_TIMEOUT)).filter_map(std::future::ready).collect().await
}

/// `entry` is the key at `revision`. `None` if its few earlier versions that are not compacted all have a lease.
async fn is_setting(
    client: &Client,
    entry: &KeyValue,
    revision: u64,
    known: Option<&Known>,
) -> Result<Option<bool>, Error> {
    let (Some(key), Some(_), 2..) = (entry.key.as_str(), entry.lease, entry.version) else {
        return Ok(Some(entry.lease.is_none()));
    };
    // A version that this process has not seen may have been one without a lease.
    if let Some(known) = known.filter(|known| known.create_revision == entry.create_revision)
        && (known.is_setting || entry.version <= known.version + 1)
    {
        return Ok(Some(known.is_setting));
    }

    let Some(history) = client.history(key, VERSIONS, Some(revision + 1)).await? else { return Ok(None) };
    let mut versions = history.versions;
    if history.more && versions.iter().all(|it| it.lease.is_some() && it.version > 1) {
        let first = entry.create_revision.max(history.oldest_revision);
        versions
            .extend(client.history(key, 1, Some(first + 1)).await?.into_iter().flat_map(|it| it.versions));
    }
    let is_earlier =
        |it: &KeyVersion| it.create_revision == entry.create_revision && it.revision < entry.revision;
    versions.retain(is_earlier);
    let is_setting = versions.iter().any(|it| it.lease.is_none());
    // A hotfix may be extended a few times, but only a heartbeat is written again and again.
    let is_certain =
        is_setting || versions.iter().any(|it| it.version == 1) || versions.len() + 1 >= VERSIONS;
    Ok(is_certain.then_some(is_setting))
}
