//! `GET /v1/history/{key}`: the versions of a key, newest first, with the time of each.

use std::time::{Duration, UNIX_EPOCH};

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::leases::LeaseId;
use super::rows::DEFAULT_ROWS;
use super::value::{self, ShownValue};
use super::{key, query, reply};
use crate::routes::Route;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_base::types::Revision;
use bellwether_node::session::Session;
use bellwether_node::session::ops::{HistoryQuery, KeyVersion};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryReply<'a> {
    key: &'a str,
    /// The store's revision.
    revision: Revision,
    /// Versions that were replaced before this revision may be missing. 0: none is.
    oldest_revision: Revision,
    more: bool,
    versions: Vec<VersionRow<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionRow<'a> {
    revision: Revision,
    /// The time of the write on the leader's clock, such as `2026-01-31T12:00:00Z`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// True if the key was deleted at this revision. Then the row has no value.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ShownValue<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    create_revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
}

pub async fn get(session: &Session, parts: &Parts, long_reads: &LongReadQueue) -> ApiResult {
    let key = key::in_path(parts.uri.path(), Route::History.surface().prefix())?;
    let params = query::parse(parts.uri.query(), Route::History.query())?;
    let query = HistoryQuery { before: params.before, limit: params.limit.unwrap_or(DEFAULT_ROWS) };
    let _entered = long_reads.enter()?;
    let history = session.history(key.as_bytes(), query, reply::read_options(session, &params)).await;
    let history = history.map_err(|error| reply::refused(error, &params, parts))?;
    if history.versions.is_empty() && params.before.is_none() {
        return Err(ApiError::key_not_found(&key));
    }
    let body = HistoryReply {
        key: &key,
        revision: history.revision,
        oldest_revision: history.oldest,
        more: history.more,
        versions: history.versions.iter().map(VersionRow::of).collect(),
    };
    Ok(reply::ok(session, &body))
}

impl<'a> VersionRow<'a> {
    fn of(version: &'a KeyVersion) -> Self {
        let kv = version.kv.as_ref();
        let (value, encoding) = kv.map(|kv| value::show(&kv.value)).unzip();
        Self {
            revision: version.revision,
            time: version.time_ms.map(time),
            deleted: kv.is_none().then_some(true),
            value,
            encoding: encoding.flatten(),
            create_revision: kv.map(|kv| kv.create_revision),
            version: kv.map(|kv| kv.version),
            lease: kv.and_then(LeaseId::of_key),
        }
    }
}

pub fn time(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}
