//! `/v1/revert`: `GET` shows a part of the difference between a prefix and its earlier state, and `POST` writes
//! that part. The node's session has the rules, so the command line and the page only loop over the parts.

use std::borrow::Cow;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::value;
use crate::request::params::{ALL, KEY, ONLY, PREFIX, REVISION, SINCE};
use crate::request::query::digits;
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, range};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::working_memory::{Need, Share};
use bellwether_base::error::Result;
use bellwether_base::limits::MAX_RELEASE_BYTES;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::KeyValue;
use bellwether_node::session::{Difference, RevertAction, RevertPart, RevertQuery, RevertedPart};

#[derive(Serialize, JsonSchema)]
pub(crate) struct RevertReply<'a> {
    /// The revision that the old state is compared with. Pass it in all further requests.
    since: Revision,
    /// The value of `cursor` for the next part, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The keys that differ, and what the revert does with each.
    changes: Vec<RevertRow<'a>>,
    /// In a preview, the number of lock and election keys that differ but are not reverted.
    #[serde(skip_serializing_if = "Option::is_none")]
    places: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevertRow<'a> {
    /// `restore`, `change` or `delete`. With `lease-gone` and `conflict`, the key stays as it is, and likewise with
    /// `already-reverted`, which needs `only`.
    action: &'static str,
    /// The key.
    key: String,
    /// `base64` if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    /// An excerpt of the value at `since`, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// An excerpt of the value at `revision`. It ends with `(and more)` if the excerpts leave out a difference.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// The key's lease at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// In a preview, the whole value at `since`. After 3 MiB of values in a reply, read the others at their revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    from_value: Option<WholeValue<'a>>,
    /// Likewise, the whole value at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    to_value: Option<WholeValue<'a>>,
    /// The key's lease at `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    from_lease: Option<LeaseId>,
}

#[derive(Serialize, JsonSchema)]
struct WholeValue<'a> {
    /// The stored bytes, as a string even if they are JSON.
    value: Cow<'a, str>,
    /// `text` or `base64`.
    encoding: &'static str,
}

impl<'a> WholeValue<'a> {
    /// As JSON, a value would lose the white space around it, which may be the difference.
    fn of(kv: &'a KeyValue) -> Self {
        let (value, encoding) = value::show_key(&kv.value);
        Self { value, encoding: encoding.unwrap_or("text") }
    }
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let query = parse_query(request).await?;
    let _memory = reserve(request, &query).await?;
    let target = query.target;
    let (session, pace) = (request.session, request.long_reads());
    let (mut part, places) = session.preview_revert(query, pace, request.timeout()).await?;
    let already_reverted =
        if is_undo(request) { session.mark_later_changes(&mut part, pace).await? } else { Vec::new() };

    let reply = RevertReply::of(request, target, &part, &already_reverted).await?.with_values(&part);
    Ok(request.reply(&RevertReply { places: (places > 0).then_some(places), ..reply }))
}

struct Revert<'a> {
    query: RevertQuery,
    is_undo: bool,
    pace: &'a LongReadQueue,
}

impl Write for Revert<'_> {
    type Result = RevertedPart;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<RevertedPart>> {
        let done = writer.session().revert(self.query, self.is_undo, self.pace, writer.options).await?;
        Ok(WriteOutcome::at(done.revision, done))
    }
}

pub(crate) async fn post(request: &Request<'_>) -> ApiResult {
    if request.query.number(SINCE).is_none() && undone_revision(request)?.is_none() {
        return Err(
            ApiError::invalid("the parameter since is missing").with_hint("GET /v1/revert returns it")
        );
    }
    if request.query.text(KEY).or(request.query.text(PREFIX)).unwrap_or_default().is_empty()
        != request.query.flag(ALL)
    {
        let hint = "name them with prefix; all=true alone reverts all keys";
        return Err(ApiError::invalid("which keys?").with_hint(hint));
    }

    let query = parse_query(request).await?;
    let _memory = reserve(request, &query).await?;
    let target = query.target;
    let revert = Revert { query, is_undo: is_undo(request), pace: request.long_reads() };
    let written = request.write(revert).await?;

    let RevertedPart { part, already_reverted, .. } = &written.result;
    // The part is written, so a failure to name the next one must not say that nothing has changed.
    let reply =
        RevertReply::of(request, target, part, already_reverted).await.map_err(ApiError::after_write)?;
    Ok(written.reply(&reply))
}

fn is_undo(request: &Request<'_>) -> bool {
    request.query.text(ONLY).is_some_and(|only| !["false", "0"].contains(&only))
}

/// The N of `only=N`.
fn undone_revision(request: &Request<'_>) -> Result<Option<Revision>, ApiError> {
    let Some(only) = request.query.text(ONLY).filter(|only| !["", "true", "false", "1", "0"].contains(only))
    else {
        return Ok(None);
    };
    // The first revision is the empty store.
    let revision = digits(only).filter(|revision| *revision > 1);
    let revision = revision.ok_or_else(|| ApiError::invalid("only must be a revision from 2 on, or true"))?;
    if request.query.has(REVISION) || request.query.number(SINCE).is_some_and(|since| since != revision) {
        return Err(ApiError::invalid("only with a number takes the place of revision and since"));
    }
    Ok(Some(revision))
}

async fn parse_query(request: &Request<'_>) -> Result<RevertQuery, ApiError> {
    let missing =
        || ApiError::invalid("the parameter revision is missing").with_hint("GET /v1/revision finds it");
    let (target, since) = match undone_revision(request)? {
        Some(undone) => (undone - 1, Some(undone)),
        None => (request.query.number(REVISION).ok_or_else(missing)?, request.query.number(SINCE)),
    };

    let mut range = range::of(&request.query)?;
    let cursor = request.cursor_in(&range).await?;
    if let Some(first) = &cursor {
        range = range.starting_at(first);
    }
    Ok(RevertQuery { range, target, since, is_first: cursor.is_none() })
}

impl<'a> RevertReply<'a> {
    /// Adds whole values to the rows of this part, as far as the reply has room for them.
    fn with_values(mut self, part: &'a RevertPart) -> Self {
        let mut room = MAX_RELEASE_BYTES;
        let mut whole = |kv: &'a Option<KeyValue>| {
            let kv = kv.as_ref()?;
            room = room.checked_sub(kv.value.len())?;
            Some(WholeValue::of(kv))
        };
        for (row, difference) in self.changes.iter_mut().zip(&part.differences) {
            (row.from_value, row.to_value) = (whole(&difference.at_since), whole(&difference.at_target));
        }
        self
    }

    async fn of(
        request: &Request<'_>,
        target: Revision,
        part: &RevertPart,
        already_reverted: &[Bytes],
    ) -> Result<Self, ApiError> {
        let next = match &part.next {
            Some(key) => Some(request.cursor_of(key, &[part.since, target]).await?),
            None => None,
        };
        let unchanged = already_reverted.iter().map(RevertRow::already_reverted);
        Ok(Self {
            since: part.since,
            next,
            changes: part.differences.iter().map(RevertRow::of).chain(unchanged).collect(),
            places: None,
        })
    }
}

/// Excerpts of the present and the old value, from which a reader can see what changes.
fn excerpts(Difference { at_since, at_target, .. }: &Difference) -> [Option<String>; 2] {
    match (at_since, at_target) {
        (Some(from), Some(to)) if from.value != to.value => value::excerpts(&from.value, &to.value).map(Some),
        (Some(from), Some(to)) => {
            let lease = LeaseId::of_key(from).map_or("no lease".to_owned(), |lease| format!("lease {lease}"));
            [Some(format!("{} ({lease})", value::excerpt(&from.value))), Some(value::excerpt(&to.value))]
        }
        _ => [at_since, at_target].map(|kv| kv.as_ref().map(|kv| value::excerpt(&kv.value))),
    }
}

impl RevertRow<'_> {
    fn already_reverted(key: &Bytes) -> Self {
        let (key, key_encoding) = value::show_key(key);
        Self {
            action: "already-reverted",
            key: key.into_owned(),
            key_encoding,
            from: None,
            to: None,
            lease: None,
            from_value: None,
            to_value: None,
            from_lease: None,
        }
    }

    fn of(difference: &Difference) -> Self {
        let (key, key_encoding) = value::show_key(&difference.key);
        let [from, to] = excerpts(difference);
        Self {
            action: match difference.action {
                RevertAction::Restore => "restore",
                RevertAction::Change => "change",
                RevertAction::Delete => "delete",
                RevertAction::LeaseGone => "lease-gone",
                RevertAction::Conflict => "conflict",
            },
            key: key.into_owned(),
            key_encoding,
            from,
            to,
            lease: difference.at_target.as_ref().and_then(LeaseId::of_key),
            from_value: None,
            to_value: None,
            from_lease: difference.at_since.as_ref().and_then(LeaseId::of_key),
        }
    }
}

async fn reserve<'a>(request: &Request<'a>, query: &RevertQuery) -> Result<Share<'a>, ApiError> {
    let revisions = [Some(query.target), query.since];
    request
        .reserve(Need::of_folder(request.session, &query.range, revisions, request.long_reads()).await)
        .await
}
