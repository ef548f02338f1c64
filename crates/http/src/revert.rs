//! `/v1/revert`: `GET` shows a part of the difference between a prefix and its earlier state, and `POST` writes
//! that part. The node's session has the rules, so the command line and the page only loop over the parts.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::leases::LeaseId;
use super::query::{self, Params};
use super::{range, reply, value};
use crate::routes::Route;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::types::Revision;
use bellwether_node::session::{Difference, RevertAction, RevertPart, RevertQuery, Session};

#[derive(Serialize, JsonSchema)]
pub struct RevertReply {
    /// The revision that the old state is compared with. Pass it on in all further requests.
    since: Revision,
    /// The value of `cursor` for the next part, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    changes: Vec<RevertRow>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RevertRow {
    /// `restore`, `change` or `delete`. With `lease-gone` and `conflict`, the key stays as it is.
    action: &'static str,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    /// The beginning of the value at `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// The beginning of the value at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// The key's lease at `revision`.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

pub async fn get(session: &Session, parts: &Parts, long_reads: &LongReadQueue) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::PreviewRevert.query())?;
    let _entered = long_reads.enter()?;
    let part = session.plan_revert(asked(&params)?, long_reads, reply::timeout(session, &params)).await?;
    Ok(reply::ok(session, &RevertReply::of(&part)))
}

pub async fn post(session: &Session, parts: &Parts, long_reads: &LongReadQueue) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Revert.query())?;
    if params.since.is_none() {
        return Err(
            ApiError::invalid("the parameter since is missing").with_hint("GET /v1/revert returns it")
        );
    }
    if params.prefix.as_deref().unwrap_or_default().is_empty() != params.all {
        let hint = "name them with prefix; all=true alone reverts all keys";
        return Err(ApiError::invalid("which keys?").with_hint(hint));
    }
    let _entered = long_reads.enter()?;
    let written =
        session.revert(asked(&params)?, long_reads, reply::write_options(session, &params, true)).await;
    let (part, revision) = written.map_err(|error| reply::refused(error, &params, parts))?;
    Ok(reply::written(session, revision, &RevertReply::of(&part)))
}

fn asked(params: &Params<'_>) -> Result<RevertQuery, ApiError> {
    let missing =
        || ApiError::invalid("the parameter revision is missing").with_hint("GET /v1/revision finds it");
    let target = params.revision.ok_or_else(missing)?;
    let prefix = params.prefix.as_deref().unwrap_or_default().as_bytes();
    let mut range = range::of_prefix(Bytes::copy_from_slice(prefix));
    if let Some(cursor) = &params.cursor {
        // A key in base64, because a part may begin at a key that is not text.
        let key = BASE64_URL_SAFE_NO_PAD.decode(cursor.as_bytes()).ok().filter(|key| key.starts_with(prefix));
        range =
            range.starting_at(&key.ok_or_else(|| ApiError::invalid("cursor must be the next of a reply"))?);
    }
    Ok(RevertQuery { range, target, since: params.since })
}

impl RevertReply {
    fn of(part: &RevertPart) -> Self {
        let next = part.next.as_ref().map(|key| BASE64_URL_SAFE_NO_PAD.encode(key));
        Self { since: part.since, next, changes: part.differences.iter().map(RevertRow::of).collect() }
    }
}

impl RevertRow {
    fn of(difference: &Difference) -> Self {
        let (key, key_encoding) = value::show_key(&difference.key);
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
            from: difference.at_since.as_ref().map(|kv| value::excerpt(&kv.value)),
            to: difference.at_target.as_ref().map(|kv| value::excerpt(&kv.value)),
            lease: difference.at_target.as_ref().and_then(LeaseId::of_key),
        }
    }
}
