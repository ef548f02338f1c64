//! The recent changes of all keys with a prefix.

use std::ops::RangeInclusive;
use std::time::SystemTime;

use bytes::Bytes;
use http::Response;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::kv::VersionRow;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{Cluster, found, parse, unexpected_reply};
use crate::requests::Read;
use crate::target::Target;
use crate::value::Encoding;
use crate::{Client, Error, Key, KeyVersion, LeaseId, Value, rows};

/// Changes of several keys, the newest first.
#[derive(Debug, Default)]
pub struct PrefixHistory {
    /// Changes before this revision may be missing. 0 if the history is complete.
    pub oldest_revision: u64,
    pub changes: Vec<KeyChange>,
}

#[derive(Debug)]
pub struct KeyChange {
    pub key: Key,
    /// The position of the change in the history.
    pub cursor: String,
    pub version: KeyVersion,
    pub lease: Option<LeaseId>,
    /// The value that the change replaced, unless there was none or it is compacted.
    pub previous: Option<Value>,
}

/// The changes of one revision below a prefix.
#[derive(Debug)]
pub struct RevisionSummary {
    pub revision: u64,
    pub time: Option<SystemTime>,
    pub user: Option<String>,
    pub changes: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageBody<'a> {
    revision: u64,
    oldest_revision: u64,
    cursor: Option<String>,
    #[serde(borrow)]
    versions: Vec<&'a RawValue>,
}

/// The fields beyond those of a [`VersionRow`]. serde cannot flatten a struct with a raw value.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChangeRow<'a> {
    key: String,
    key_encoding: Option<Encoding>,
    cursor: String,
    lease: Option<LeaseId>,
    #[serde(borrow)]
    previous: Option<PreviousValue<'a>>,
}

#[derive(Deserialize)]
struct GroupRow {
    omitted: Option<Omitted>,
}

#[derive(Deserialize)]
struct Omitted {
    changes: u64,
}

#[derive(Deserialize)]
struct PreviousValue<'a> {
    #[serde(borrow)]
    value: &'a RawValue,
    encoding: Option<Encoding>,
}

impl PrefixHistory {
    /// Reads `limit` changes before `cursor`, or fewer if the history has no more.
    pub async fn read(
        client: &Client,
        prefix: &str,
        limit: usize,
        mut cursor: Option<String>,
        skips_leased: bool,
    ) -> Result<Self, Error> {
        let first = client.with_consistency(history_of(prefix)?.with("skip_leased", skips_leased));
        let mut history = Self::default();
        // A later page may come from another node, which must have the history of the first.
        let mut cluster = Cluster::default();
        let mut revision = None;

        loop {
            let target = first.clone().with("limit", limit - history.changes.len());
            let target = target.with_some("cursor", cursor).with_some("min_revision", revision);
            let response = read_page(client, target, &cluster).await?;
            cluster.learn(response.headers());

            let page: PageBody = parse(&response)?;
            for row in page.versions {
                history.changes.push(read_change(row).map_err(|why| unexpected_reply(&response, why))?);
            }
            history.oldest_revision = history.oldest_revision.max(page.oldest_revision);
            revision.get_or_insert(page.revision);
            cursor = page.cursor;
            if cursor.is_none() || history.changes.len() >= limit {
                return Ok(history);
            }
        }
    }
}

impl RevisionSummary {
    /// Reads the newest `limit` of those revisions that have changed a key with this prefix. Also returns the revision
    /// before which changes may be missing.
    pub async fn read(
        client: &Client,
        prefix: &str,
        revisions: RangeInclusive<u64>,
        limit: usize,
    ) -> Result<(Vec<Self>, u64), Error> {
        let (first, last) = revisions.into_inner();
        let target = client
            .with_consistency(history_of(prefix)?)
            .with("group", true)
            .with("excerpts", true)
            .with("limit", limit.min(1000));
        let target = target.with("since", first.saturating_sub(1)).with("min_revision", last);
        let mut cursor = Some((last + 1).to_string());
        let mut cluster = Cluster::default();
        let (mut summaries, mut oldest) = (Vec::<Self>::new(), 0);

        while let Some(before) = cursor.filter(|_| summaries.len() < limit) {
            let response = read_page(client, target.clone().with("cursor", before), &cluster).await?;
            cluster.learn(response.headers());

            let page: PageBody = parse(&response)?;
            for row in page.versions {
                let summary = Self::of_row(row).map_err(|why| unexpected_reply(&response, why))?;
                match summaries.last_mut().filter(|last| last.revision == summary.revision) {
                    Some(last) => last.changes += summary.changes,
                    None => summaries.push(summary),
                }
            }
            oldest = oldest.max(page.oldest_revision);
            cursor = page.cursor;
        }
        Ok((summaries, oldest))
    }

    fn of_row(json: &RawValue) -> Result<Self, String> {
        let KeyVersion { revision, time, user, .. } = read_change(json)?.version;
        let GroupRow { omitted } = serde_json::from_str(json.get()).map_err(|error| error.to_string())?;
        Ok(Self { revision, time, user, changes: 1 + omitted.map_or(0, |it| it.changes) })
    }
}

fn history_of(prefix: &str) -> Result<Target, Error> {
    let path =
        if prefix.is_empty() { Target::new("/v1/history/") } else { Target::of("/v1/history", prefix)? };
    Ok(path.with("prefix", true))
}

fn read_change(json: &RawValue) -> Result<KeyChange, String> {
    let version: VersionRow = serde_json::from_str(json.get()).map_err(|error| error.to_string())?;
    let row: ChangeRow = serde_json::from_str(json.get()).map_err(|error| error.to_string())?;
    Ok(KeyChange {
        key: rows::key(row.key, row.key_encoding)?,
        cursor: row.cursor,
        lease: row.lease,
        version: version.read()?,
        previous: row.previous.map(|old| Value::from_fields(old.value, old.encoding)).transpose()?,
    })
}

async fn read_page(client: &Client, target: Target, cluster: &Cluster) -> Result<Response<Bytes>, Error> {
    found(client.read(Read { headers: cluster.headers(), ..Read::new(target, DEFAULT_TIMEOUT) }).await?)
}
