//! `/v1/revert`: `GET` shows a part of the difference between a prefix and its earlier state, and `POST` writes
//! that part. The node's session has the rules, so the command line and the page only loop over the parts.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::value;
use crate::request::params::{ALL, KEY, ONLY, PREFIX, REVISION, SINCE};
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, range};
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_node::session::{Difference, RevertAction, RevertPart, RevertQuery, RevertedPart};

#[derive(Serialize, JsonSchema)]
pub(crate) struct RevertReply {
    /// The revision that the old state is compared with. Pass it in all further requests.
    since: Revision,
    /// The value of `cursor` for the next part, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The keys that differ, and what the revert does with each.
    changes: Vec<RevertRow>,
    /// In a preview, the number of lock and election keys that differ but are not reverted.
    #[serde(skip_serializing_if = "Option::is_none")]
    places: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevertRow {
    /// `restore`, `change` or `delete`. With `lease-gone` and `conflict`, the key stays as it is, and likewise with
    /// `already-reverted`, which needs `only`.
    action: &'static str,
    /// The key.
    key: String,
    /// `base64` if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    /// An excerpt of the value at `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// An excerpt of the value at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// The key's lease at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let _entered = request.long_reads().enter()?;
    let query = parse_query(request).await?;
    let target = query.target;
    let (session, pace) = (request.session, request.long_reads());
    let (mut part, places) = session.preview_revert(query, pace, request.timeout()).await?;
    let already_reverted = if request.query.flag(ONLY) {
        session.mark_later_changes(&mut part, pace).await?
    } else {
        Vec::new()
    };

    let reply = RevertReply::of(request, target, &part, &already_reverted).await?;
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
    if request.query.number(SINCE).is_none() {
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

    let _entered = request.long_reads().enter()?;
    let query = parse_query(request).await?;
    let target = query.target;
    let revert = Revert { query, is_undo: request.query.flag(ONLY), pace: request.long_reads() };
    let written = request.write(revert).await?;

    let RevertedPart { part, already_reverted, .. } = &written.result;
    // The part is written, so a failure to name the next one must not say that nothing has changed.
    let reply =
        RevertReply::of(request, target, part, already_reverted).await.map_err(ApiError::after_write)?;
    Ok(written.reply(&reply))
}

async fn parse_query(request: &Request<'_>) -> Result<RevertQuery, ApiError> {
    let missing =
        || ApiError::invalid("the parameter revision is missing").with_hint("GET /v1/revision finds it");
    let target = request.query.number(REVISION).ok_or_else(missing)?;

    let mut range = range::of(&request.query)?;
    let cursor = request.cursor_in(&range).await?;
    if let Some(first) = &cursor {
        range = range.starting_at(first);
    }
    Ok(RevertQuery { range, target, since: request.query.number(SINCE), is_first: cursor.is_none() })
}

impl RevertReply {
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

impl RevertRow {
    fn already_reverted(key: &Bytes) -> Self {
        let (key, key_encoding) = value::show_key(key);
        Self {
            action: "already-reverted",
            key: key.into_owned(),
            key_encoding,
            from: None,
            to: None,
            lease: None,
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
        }
    }
}
