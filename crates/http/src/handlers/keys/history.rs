//! `GET /v1/history/{key}`: the versions of a key, newest first, with the time and the author of each.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::lease::LeaseId;
use crate::reply::rows::DEFAULT_ROWS;
use crate::reply::value::{self, ShownValue};
use crate::request::Request;
use crate::request::params::{BEFORE, CURSOR, EXCERPTS, GROUP, IS_PREFIX, SINCE, SKIP_LEASED};
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Author, HistoryQuery, KeyValue, KeyVersion};

/// The authors that are read in one step: about 100 µs.
const STEP_AUTHORS: usize = 64;

// Only the schema. The reply is written row by row.
#[derive(Serialize, JsonSchema)]
pub(crate) struct HistoryReply<'a> {
    #[serde(flatten)]
    head: HistoryHead<'a>,
    /// The versions, newest first.
    versions: Vec<VersionRow<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct HistoryHead<'a> {
    /// The key, or the prefix.
    pub key: &'a str,
    /// The store's revision.
    pub revision: Revision,
    /// Versions that were replaced before this revision may be missing. 0 if the history is complete.
    pub oldest_revision: Revision,
    /// True if there are older versions. For one key, pass the last version's `revision` as `before` to get them.
    pub more: bool,
    /// With `prefix` and `more`, the `cursor` for the next page. A page may be empty, or end inside a revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VersionRow<'a> {
    /// The revision of the write or the deletion.
    revision: Revision,
    /// The time of the write on the leader's clock, such as `2026-01-31T12:00:00Z`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<String>,
    /// The user who made the change. Missing if authentication was off, or before `bellwether upgrade finish`.
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    /// True if the key was deleted because its lease had expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    expired: Option<bool>,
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
    #[serde(flatten)]
    change: ChangeFields<'a>,
}

#[derive(Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct ChangeFields<'a> {
    /// With `prefix`, the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Cow<'a, str>>,
    /// `base64` if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_encoding: Option<&'static str>,
    /// With `prefix`, the position of this change in the history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// With `prefix`, the value that was replaced or deleted, unless it is compacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<PreviousValue<'a>>,
    /// With `excerpts`, a description of the write for people, instead of both values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub excerpt: Option<String>,
    /// With `excerpts`, the parts of that description, if the write has changed a value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub differences: Option<Vec<ChangedPart>>,
    /// With `group`, the rest of this revision, including keys with a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omitted: Option<Omitted>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct ChangedPart {
    /// The field of an object, such as `db.pool.max`. Missing for the whole value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// An excerpt of the old value, unless the field is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// An excerpt of the new value, unless the field was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct PreviousValue<'a> {
    /// The value: JSON, or a string if there is an `encoding`.
    value: ShownValue<'a>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
}

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Omitted {
    /// The number of changes.
    pub changes: u64,
    /// The number of deletions among them.
    pub deletions: u64,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    if request.query.flag(IS_PREFIX) {
        return super::prefix_history::get(request).await;
    }
    if let Some(param) =
        [SINCE, CURSOR, EXCERPTS, SKIP_LEASED, GROUP].iter().find(|it| request.query.has(**it))
    {
        return Err(ApiError::invalid(format!("the parameter {} needs prefix=true", param.name)));
    }

    let (key, before) = (request.key()?, request.query.number(BEFORE));
    let query = HistoryQuery { before, limit: request.query.limit_or(DEFAULT_ROWS) };
    let mut page = request.page();
    page.enter()?;
    let history = request.session.history(key.as_bytes(), query, &page.pace, request.read_options()).await?;
    if history.versions.is_empty() && before.is_none() {
        return Err(ApiError::key_not_found(&key));
    }

    for (number, version) in (1_usize..).zip(&history.versions) {
        let author = request.session.author_of(key.as_bytes(), version.revision)?;
        let bytes = version.kv.as_ref().map_or(0, |kv| kv.value.len());
        if !page.add(&VersionRow::of(version, author, true, ChangeFields::default()), bytes) {
            break;
        }
        if number.is_multiple_of(STEP_AUTHORS) {
            page.next_step().await?;
        }
    }

    let head = HistoryHead {
        key: &key,
        revision: history.revision,
        oldest_revision: history.oldest,
        more: history.more || page.left_out,
        cursor: None,
    };
    Ok(reply::with_node_headers(request.session, page.reply(&head, "versions")))
}

impl<'a> PreviousValue<'a> {
    pub(crate) fn of(kv: &'a KeyValue) -> Self {
        let (value, encoding) = value::show(&kv.value);
        Self { value, encoding }
    }
}

impl<'a> VersionRow<'a> {
    pub(super) fn of(
        version: &'a KeyVersion,
        author: Option<Author>,
        has_value: bool,
        change: ChangeFields<'a>,
    ) -> Self {
        let kv = version.kv.as_ref();
        let (value, encoding) = kv.filter(|_| has_value).map(|kv| value::show(&kv.value)).unzip();
        Self {
            revision: version.revision,
            time: version.time_ms.map(reply::time),
            expired: (author == Some(Author::Expiry)).then_some(true),
            user: if let Some(Author::User(name)) = author { Some(name) } else { None },
            deleted: kv.is_none().then_some(true),
            value,
            encoding: encoding.flatten(),
            create_revision: kv.map(|kv| kv.create_revision),
            version: kv.map(|kv| kv.version),
            lease: kv.and_then(LeaseId::of_key),
            change,
        }
    }
}
