//! `/v1/tree/{prefix}`: a folder as one JSON document. `GET` reads it, and `PUT` replaces it in one revision.

mod document;

use axum::body::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use self::document::{Form, shown};
use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::value::{self, ShownValue};
use crate::request::params::{ALL, DRY_RUN, RAW, REVISION, SINCE};
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, range};
use bellwether_api::RequestBody;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_api::working_memory::Need;
use bellwether_base::env::panics;
use bellwether_base::error::Result;
use bellwether_base::types::{Consistency, Revision};
use bellwether_node::session::ops::KeyRange;
use bellwether_node::session::{Folder, FolderRefusal, KeyChange, ReadOptions, Release, ReleaseQuery};

#[derive(Serialize, JsonSchema)]
pub(crate) struct ReleaseReply<'a> {
    /// The revision of the release. For a dry run, or if nothing has changed, the revision that was read.
    revision: Revision,
    /// The keys that were added, changed or deleted, in order.
    changes: Vec<ChangeRow<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct ChangeRow<'a> {
    /// The key.
    key: String,
    /// `base64` if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    /// Its old value, unless the key is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    before: Option<Side<'a>>,
    /// Its new value, unless the key is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<Side<'a>>,
}

#[derive(Serialize, JsonSchema)]
struct Side<'a> {
    /// The value: JSON, or a string if there is an `encoding`.
    value: ShownValue<'a>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
}

impl<'a> Side<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        // As JSON, `8080` with a final newline would look like the value that replaces it.
        let (value, encoding) = match str::from_utf8(bytes) {
            Ok(text) if text != text.trim_ascii() => (ShownValue::Text(text), Some("text")),
            _ => value::show(bytes),
        };
        Self { value, encoding }
    }
}

impl<'a> ReleaseReply<'a> {
    fn of(release: &'a Release) -> Self {
        let side = |value: &'a Option<Bytes>| value.as_deref().map(Side::of);
        let row = |KeyChange { key, before, after }: &'a KeyChange| {
            let (key, key_encoding) = value::show_key(key);
            ChangeRow { key: key.into_owned(), key_encoding, before: side(before), after: side(after) }
        };
        Self { revision: release.revision, changes: release.changes.iter().map(row).collect() }
    }
}

impl From<FolderRefusal> for ApiError {
    fn from(refusal: FolderRefusal) -> Self {
        match refusal {
            FolderRefusal::TooLarge => Self::release_too_large(),
            FolderRefusal::ValueTooLarge => Self::too_large(),
            FolderRefusal::Invalid(why) => Self::invalid(why),
            FolderRefusal::Leased(key) => Self::conflict(format!("the key {} has a lease", shown(&key)))
                .with_hint(
                    "if it is a hotfix with a TTL, revert it first. If it belongs to a running program, leave it out of the document",
                ),
            FolderRefusal::Changed(key) => Self::folder_changed(&shown(&key)),
            FolderRefusal::KeepsChanging => Self::conflict("the folder keeps changing".to_owned()).with_hint(
                "nothing was written, so try again. Keep busy keys, such as locks, in another folder",
            ),
        }
    }
}

/// The prefix of the folder, and its keys. The folder `app` does not have the key `apple`.
fn folder_of(request: &Request<'_>) -> Result<(String, KeyRange), ApiError> {
    let mut prefix = request.name()?.into_owned();
    if !prefix.is_empty() && !prefix.ends_with('/') {
        prefix.push('/');
    }
    Ok((prefix.clone(), range::of_prefix(prefix.into())))
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let (session, (prefix, range)) = (request.session, folder_of(request)?);
    let mut read =
        session.read_folder(&range, request.query.number(REVISION), request.read_options()).await?;

    let mut page = request.page();
    let mut document = page.append(|text| document::Writer::begin(text, &prefix));
    loop {
        let mut keys = Vec::new();
        let has_more = read.step(|kv| keys.push(kv))??;
        keys.into_iter().try_for_each(|kv| page.append(|text| document.add(text, &kv)))?;
        if !has_more {
            break;
        }
        page.next_step_of_whole().await?;
    }
    page.append(|text| document.end(text));

    let mut response = reply::json_chunks(page.into_text());
    reply::set_node_headers(response.headers_mut(), &session.leadership(), read.revision());
    Ok(response)
}

struct Replace<'a>(ReleaseQuery<'a>, &'a LongReadQueue);

impl Write for Replace<'_> {
    type Result = Result<Release, FolderRefusal>;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Self::Result>> {
        let done = writer.session().release(&self.0, self.1, writer.options).await?;
        Ok(WriteOutcome::at(done.as_ref().map_or(0, |release| release.revision), done))
    }
}

pub(crate) async fn put(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let (prefix, range) = folder_of(request)?;
    // An unset variable in a script gives one of these.
    if matches!(prefix.as_str(), "" | "/") != request.query.flag(ALL) {
        let hint = "name it in the path; only the folders '' and / take all=true, and they need it";
        return Err(ApiError::invalid("which folder?").with_hint(hint));
    }

    let pace = request.long_reads();
    let (body, _reservation) = request.release_body(body).await?;
    let permit = pace.acquire_for(body.len()).await?;
    let body = value::strip_bom(body);
    let json = value::parse_json(&body)?;
    let keys = panics::catch_in_parser(|| document::size(&prefix, json))?;
    drop(permit);

    let form = match request.query.chosen_flag(RAW) {
        None => Form::AsStored,
        Some(false) => Form::Json,
        Some(true) => Form::PlainText,
    };
    let wanted =
        |folder: &Folder| panics::catch_in_parser(|| document::keys(&prefix, json, form, &folder.keys));
    let query = ReleaseQuery { range, wanted: &wanted, since: request.query.number(SINCE) };

    let present = Need::of_folder(request.session, &query.range, [None, query.since], pace).await;
    let _memory = request.reserve(Need::of(keys) + present).await?;
    if request.query.flag(DRY_RUN) {
        let options = ReadOptions { consistency: Consistency::Linearizable, ..request.read_options() };
        let plan = request.session.plan_release(&query, pace, options).await??;
        return Ok(request.reply(&ReleaseReply::of(&plan)));
    }
    let written = request.write(Replace(query, pace)).await?;
    let release = written.result.as_ref().map_err(FolderRefusal::clone)?;
    request.shared.budgets.room_for_reply(|| release.bytes()).await;
    Ok(written.reply(&ReleaseReply::of(release)))
}
