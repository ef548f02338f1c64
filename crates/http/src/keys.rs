//! `/v1/keys`: reads the keys of a range, page by page, at one revision, and deletes them.

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::rows::{DEFAULT_ROWS, Page, Row};
use super::{App, idempotency, query, range, reply};
use crate::routes::Route;
use bellwether_base::types::Revision;
use bellwether_node::Session;
use bellwether_node::session::Written;
use bellwether_node::session::ops::{Delete, Deleted, KeyRange, RangeQuery};

#[derive(Serialize, JsonSchema)]
pub struct KeysHead {
    /// The revision that the rows show. Pass it on as `revision` for the next page.
    revision: Revision,
    /// The number of keys in the range, including those that the page does not show.
    count: usize,
    more: bool,
    /// The value of `start` for the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

pub async fn get(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Keys.query())?;
    let (range, limit) = (range::of(&params)?, params.limit.unwrap_or(DEFAULT_ROWS));
    let (keys_only, excerpts) = (params.keys_only, params.excerpts && !params.keys_only);
    let query = RangeQuery { range, at: params.revision, limit, keys_only, ..RangeQuery::default() };
    let read = session.range(query, reply::read_options(session, &params)).await;
    let mut read = read.map_err(|error| reply::refused(error, &params, parts))?;
    let _entered = app.long_reads.enter()?;
    let (mut page, mut last) = (Page::new(&session.config().memory, &app.replies), None);
    loop {
        let step = read.step(|kv| {
            let row = if excerpts { Row::with_excerpt(&kv) } else { Row::of(&kv, keys_only) };
            if page.add(&row, kv.key.len() + kv.value.len()) {
                last = Some(kv.key);
            }
        });
        if !step.map_err(|error| error.at(params.revision))? {
            break;
        }
        if page.is_full() {
            read.only_count();
        }
        page.next_step(&app.long_reads).await?;
    }
    let (count, more) = read.summary();
    let more = more || page.left_out;
    let head = KeysHead {
        revision: params.revision.unwrap_or(read.revision()),
        count,
        more,
        // The next page starts just after the last key. Keys from other protocols may not be text.
        next: last.filter(|_| more).and_then(|key| Some(format!("{}\0", std::str::from_utf8(&key).ok()?))),
    };
    Ok(reply::from_here(session, page.reply(&head, "keys")))
}

#[derive(Serialize, JsonSchema)]
pub struct DeleteReply {
    success: bool,
    /// The number of deleted keys.
    deleted: u64,
    revision: Revision,
}

pub async fn delete(session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::DeleteKeys.query())?;
    let range = range::of(&params)?;
    if (range == KeyRange::default()) != params.all {
        let hint = "name them with prefix, or with start and end; all=true alone deletes all keys";
        return Err(ApiError::invalid("which keys?").with_hint(hint));
    }
    let options = reply::write_options(session, &params, true);
    let writer = idempotency::writer(session, &parts.headers)?;
    let written = writer.delete(Delete { range, prev_kv: false }, None, options).await;
    let written = written.map_err(|error| reply::refused(error, &params, parts))?;
    let is_replay = written.replayed;
    let (Deleted { revision, deleted, .. }, _) = Written::applied(written)?;
    let mut response = reply::written(session, revision, &DeleteReply { success: true, deleted, revision });
    idempotency::mark(&mut response, is_replay);
    Ok(response)
}
