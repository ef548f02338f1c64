//! Earlier states: the revision of a time, and reverting a prefix to it.

use std::ops::RangeInclusive;
use std::time::Duration;

use http::Method;
use serde::Deserialize;

use crate::reply::{Cluster, found, parse, unexpected_reply};
use crate::requests::{Read, Repeat, Write};
use crate::target::Target;
use crate::value::Encoding;
use crate::{Client, Error, Key, LeaseId, rows};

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
#[non_exhaustive]
pub struct Difference {
    pub key: Key,
    pub action: RevertAction,
    /// An excerpt of the value that the revert replaces, for people.
    pub from: Option<String>,
    /// An excerpt of the old value.
    pub to: Option<String>,
    /// The lease of the old value.
    pub lease: Option<LeaseId>,
}

/// A revert of a prefix, part by part. Each part is one transaction.
pub struct Revert {
    client: Client,
    prefix: String,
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
        let target = Target::new("/v1/revert").with("prefix", &self.prefix).with("revision", self.revision);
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
        for DifferenceRow { action, key, key_encoding, from, to, lease } in changes {
            let key = rows::key(key, key_encoding).map_err(|why| unexpected_reply(&response, why))?;
            match action {
                RowAction::AlreadyReverted => already_reverted.push(key),
                RowAction::Other(action) => differences.push(Difference { key, action, from, to, lease }),
            }
        }

        (self.since, self.has_ended, self.cursor) = (Some(since), next.is_none(), next);
        self.places += places;
        self.already_reverted.extend(already_reverted);
        Ok(Some(differences))
    }
}
