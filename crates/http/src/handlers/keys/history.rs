//! `GET /v1/history/{key}`: the versions of a key, newest first, with the time of each.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::rows::DEFAULT_ROWS;
use crate::reply::value::{self, ShownValue};
use crate::request::Request;
use crate::request::params::BEFORE;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{HistoryQuery, KeyVersion};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryReply<'a> {
    /// The key.
    key: &'a str,
    /// The store's revision.
    revision: Revision,
    /// Versions that were replaced before this revision may be missing. 0 if the history is complete.
    oldest_revision: Revision,
    /// True if there are older versions. Pass the last version's `revision` as `before` to get them.
    more: bool,
    /// The versions, newest first.
    versions: Vec<VersionRow<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionRow<'a> {
    /// The revision of the write or the deletion.
    revision: Revision,
    /// The time of the write on the leader's clock, such as `2026-01-31T12:00:00Z`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// True if the key was deleted at this revision. Then the row has no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    /// The value: JSON, or a string if there is an `encoding`.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ShownValue<'a>>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    /// The revision at which the key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    create_revision: Option<Revision>,
    /// The number of writes since the key was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    /// The id of the key's lease, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

pub async fn get(request: &Request<'_>) -> ApiResult {
    let (key, before) = (request.key()?, request.query.number(BEFORE));
    let query = HistoryQuery { before, limit: request.query.limit_or(DEFAULT_ROWS) };
    let _entered = request.long_reads().enter()?;
    let history = request.session.history(key.as_bytes(), query, request.read_options()).await?;
    if history.versions.is_empty() && before.is_none() {
        return Err(ApiError::key_not_found(&key));
    }

    let body = HistoryReply {
        key: &key,
        revision: history.revision,
        oldest_revision: history.oldest,
        more: history.more,
        versions: history.versions.iter().map(VersionRow::of).collect(),
    };
    Ok(request.reply(&body))
}

impl<'a> VersionRow<'a> {
    fn of(version: &'a KeyVersion) -> Self {
        let kv = version.kv.as_ref();
        let (value, encoding) = kv.map(|kv| value::show(&kv.value)).unzip();
        Self {
            revision: version.revision,
            time: version.time_ms.map(reply::time),
            deleted: kv.is_none().then_some(true),
            value,
            encoding: encoding.flatten(),
            create_revision: kv.map(|kv| kv.create_revision),
            version: kv.map(|kv| kv.version),
            lease: kv.and_then(LeaseId::of_key),
        }
    }
}
