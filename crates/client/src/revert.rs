//! Earlier states: the revision of a time, and reverting a prefix to it.

use std::ops::RangeInclusive;
use std::time::Duration;

use http::Method;
use serde::Deserialize;

use crate::reply::{Cluster, found, parse, unexpected_reply};
use crate::requests::{Read, Repeat, Write};
use crate::target::Target;
use crate::value::{Encoding, WholeValue};
use crate::{Client, Error, Key, LeaseId, ReadOptions, Value, rows};

/// The time for one part of a revert. It is longer than any election, and a node may read from a slow disk.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// A point in the history.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Moment {
    pub revision: u64,
    /// The time of the revision in RFC 3339, if it is known.
    pub time: Option<String>,
    /// Times are recorded about once a second, so the revisions after this one may have been made just after the
    /// time that was asked for.
    pub earliest_revision: u64,
}

/// The effect of a revert on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RevertAction {
    /// The key was deleted, and comes back.
    Restore,
    Change,
    /// The key did not exist yet.
    Delete,
    /// The key stays as it is, because the lease of its old value has ended.
    LeaseGone,
    /// The key stays as it is, because somebody has changed it after the preview.
    Conflict,
}

/// A key that differs from its earlier state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub key: Key,
    pub action: RevertAction,
    /// The value that the revert replaces.
    pub from: Option<ComparedValue>,
    /// The old value.
    pub to: Option<ComparedValue>,
    pub from_lease: Option<LeaseId>,
    /// The lease of the old value.
    pub lease: Option<LeaseId>,
}

/// One side of a [`Difference`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ComparedValue {
    Whole(Value),
    /// The key has the value at this revision. The reply had no room for it, or came from a node of 0.10.
    Excerpt {
        excerpt: String,
        revision: u64,
    },
}

impl ComparedValue {
    /// The stored bytes. Only if the key is not text, so that it cannot be read, these may be those of the excerpt.
    pub async fn read(&self, client: &Client, key: &Key) -> Result<Value, Error> {
        let (key, revision) = match (self, key.as_str()) {
            (Self::Whole(value), _) => return Ok(value.clone()),
            (Self::Excerpt { excerpt, .. }, None) => return Ok(Value::bytes(excerpt.clone())),
            (Self::Excerpt { revision, .. }, Some(key)) => (key, Some(*revision)),
        };
        let options = ReadOptions {
            raw: true,
            revision,
            min_revision: revision,
            timeout: PART_TIMEOUT,
            ..ReadOptions::default()
        };
        let entry = client.get(key, &options).await?;
        entry.map(|entry| entry.value).ok_or_else(|| Error::Compacted {
            message: format!("the history no longer has the compared value of {key:?}"),
            oldest: None,
        })
    }
}

/// A revert of a prefix, part by part. Each part is one transaction.
pub struct Revert {
    client: Client,
    prefix: String,
    /// Whether `prefix` is one whole key.
    is_key: bool,
    revision: u64,
    since: Option<u64>,
    /// Whether only the revisions up to `since` are undone, which may lie far back.
    is_undo: bool,
    writes: bool,
    /// The position at which the next part begins.
    cursor: Option<String>,
    has_ended: bool,
    cluster: Cluster,
    places: u64,
    already_reverted: Vec<Key>,
}

#[derive(Deserialize)]
struct PartBody {
    since: u64,
    next: Option<String>,
    changes: Vec<DifferenceRow>,
    #[serde(default)]
    places: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DifferenceRow {
    action: RowAction,
    key: String,
    key_encoding: Option<Encoding>,
    from: Option<String>,
    to: Option<String>,
    lease: Option<LeaseId>,
    from_value: Option<WholeValue>,
    to_value: Option<WholeValue>,
    from_lease: Option<LeaseId>,
}

fn compared(
    whole: Option<WholeValue>,
    excerpt: Option<String>,
    revision: u64,
) -> Result<Option<ComparedValue>, String> {
    Ok(match whole {
        Some(whole) => Some(ComparedValue::Whole(whole.read()?)),
        None => excerpt.map(|excerpt| ComparedValue::Excerpt { excerpt, revision }),
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum RowAction {
    AlreadyReverted,
    #[serde(untagged)]
    Other(RevertAction),
}

impl Client {
    /// Finds the revision that the store had at a time, such as `10 minutes ago` or `2026-01-31T12:00:00Z`.
    /// A time before the oldest history is [`Error::Compacted`].
    pub async fn revision_at(&self, at: &str, timeout: Duration) -> Result<Moment, Error> {
        let target = Target::new("/v1/revision").with("at", at);
        let read =
            Read::new(target.with_some("consistency", self.reads_locally().then_some("local")), timeout);
        parse(&found(self.read(read).await?)?)
    }

    /// Shows how the keys with this prefix differ between `revision` and `since`, by default the newest revision.
    /// The empty prefix stands for all keys. Nothing is written before [`Revert::confirm`].
    #[doc(hidden)]
    pub fn preview_revert(&self, prefix: &str, revision: u64, since: Option<u64>) -> Revert {
        let (client, prefix) = (self.clone(), prefix.to_owned());
        Revert {
            client,
            prefix,
            is_key: false,
            revision,
            since,
            is_undo: false,
            writes: false,
            cursor: None,
            has_ended: false,
            cluster: Cluster::default(),
            places: 0,
            already_reverted: Vec::new(),
        }
    }

    /// Like [`Client::preview_revert`], but undoes only these revisions. Keys that were changed after them are conflicts
    /// even in the preview.
    #[doc(hidden)]
    pub fn preview_undo(&self, prefix: &str, revisions: RangeInclusive<u64>) -> Revert {
        let (first, last) = revisions.into_inner();
        Revert { is_undo: true, ..self.preview_revert(prefix, first.saturating_sub(1), Some(last)) }
    }
}

impl Revert {
    /// Takes the prefix as one whole key.
    #[must_use]
    pub fn of_one_key(self) -> Self {
        Self { is_key: true, ..self }
    }

    /// Keys that were changed after this revision stay as they are. It is known after the first part.
    pub fn since(&self) -> Option<u64> {
        self.since
    }

    /// The number of keys of locks and elections that the preview has found to differ. They stay as they are.
    pub fn places(&self) -> u64 {
        self.places
    }

    /// The keys that an undo has left out so far, because they are in their earlier state again.
    pub fn already_reverted(&self) -> &[Key] {
        &self.already_reverted
    }

    /// Begins again at the first part, and from now on writes each part. The preview must have begun.
    pub fn confirm(self) -> Self {
        Self { writes: true, cursor: None, has_ended: false, already_reverted: Vec::new(), ..self }
    }

    /// Returns the next part, or `None` at the end. After an error, even [`Error::Unknown`], call this function
    /// again to continue with the same part.
    pub async fn next(&mut self) -> Result<Option<Vec<Difference>>, Error> {
        if self.has_ended {
            return Ok(None);
        }
        let target = Target::new("/v1/revert").with(if self.is_key { "key" } else { "prefix" }, &self.prefix);
        let target = target.with("revision", self.revision);
        let target = target.with_some("since", self.since).with_some("cursor", self.cursor.as_ref());
        let target = target.with_some("only", self.is_undo.then_some(true));
        // In another cluster, the revisions of the preview would select other states.
        let headers = self.cluster.headers();
        let response = found(if self.writes {
            let write = Write::new(Method::POST, target.with("all", self.prefix.is_empty()), PART_TIMEOUT);
            self.client.write(Write { repeat: Repeat::Idempotent, headers, ..write }).await?
        } else {
            self.client.read(Read { headers, ..Read::new(target, PART_TIMEOUT) }).await?
        })?;

        self.cluster.learn(response.headers());
        let PartBody { since, next, changes, places } = parse(&response)?;
        let (mut differences, mut already_reverted) = (Vec::new(), Vec::new());
        let unexpected = |why| unexpected_reply(&response, why);
        for row in changes {
            let key = rows::key(row.key, row.key_encoding).map_err(unexpected)?;
            match row.action {
                RowAction::AlreadyReverted => already_reverted.push(key),
                RowAction::Other(action) => differences.push(Difference {
                    key,
                    action,
                    from: compared(row.from_value, row.from, since).map_err(unexpected)?,
                    to: compared(row.to_value, row.to, self.revision).map_err(unexpected)?,
                    from_lease: row.from_lease,
                    lease: row.lease,
                }),
            }
        }

        (self.since, self.has_ended, self.cursor) = (Some(since), next.is_none(), next);
        self.places += places;
        self.already_reverted.extend(already_reverted);
        Ok(Some(differences))
    }
}
