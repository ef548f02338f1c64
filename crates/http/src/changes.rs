//! `GET /v1/changes`: all changes since a revision, page by page. With `wait`, the reply waits until there is one.

use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::{ApiError, ApiResult};
use super::query::{self, Params};
use super::rows::{DEFAULT_ROWS, Page, Row};
use super::{App, range, reply, watch};
use crate::routes::Route;
use bellwether_base::types::Revision;
use bellwether_node::Session;
use bellwether_node::session::ops::{Change, KeyRange, PageLimit};

/// The size of one step, which takes some hundred microseconds.
const STEP: PageLimit = PageLimit { rows: 128, bytes: 128 << 10 };
/// A page ends after this many revisions, also if it is about few keys and has found nothing. Reading more
/// would take longer than a second.
const MAX_REVISIONS: u64 = 200_000;

#[derive(Serialize, JsonSchema)]
pub struct ChangesHead {
    /// The store's revision.
    revision: Revision,
    /// The value of `since` for the next page.
    next: Revision,
    more: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct ChangeRow<'a> {
    r#type: &'static str,
    #[serde(flatten)]
    row: Row<'a>,
}

/// The changes that were read for one reply.
struct Found<'a> {
    page: Page<'a>,
    /// All changes up to this revision were read.
    next: Revision,
    more: bool,
}

pub async fn get(app: &App, session: &Session, parts: &Parts) -> ApiResult {
    let params = query::parse(parts.uri.query(), Route::Changes.query())?;
    let _place = app.long_calls.enter()?;
    let range = range::of(&params)?;
    let mut found = read(app, session, parts, &params, &range).await?;
    if let Some(wait) = params.wait.filter(|_| found.page.is_empty() && !found.more) {
        let since = found.next;
        // Other long pages may go on while this client waits.
        drop(found);
        watch::changed(session, range.clone(), since, wait).await?;
        let params = Params { since: Some(since), ..params };
        found = read(app, session, parts, &params, &range).await?;
    }
    let Found { page, next, more } = found;
    let head = ChangesHead { revision: session.revision(), next, more };
    Ok(reply::from_here(session, page.reply(&head, "changes")))
}

/// If `since` is a revision that this node does not have yet, the page is empty. The client may have it from
/// a node that is ahead, and asks again.
async fn read<'a>(
    app: &'a App,
    session: &Session,
    parts: &Parts,
    params: &Params<'_>,
    range: &KeyRange,
) -> Result<Found<'a>, ApiError> {
    let since = params.since.unwrap_or_default();
    let reader = session.changes(range.clone(), since, reply::read_options(session, params)).await;
    let mut reader = reader.map_err(|error| reply::refused(error, params, parts))?;
    let _entered = app.long_reads.enter()?;
    let (mut next, mut left) = (since, params.limit.unwrap_or(DEFAULT_ROWS));
    let mut page = Page::new(&session.config().memory, &app.replies);
    loop {
        let step = PageLimit { rows: STEP.rows.min(left), ..STEP };
        let some = reader.read(step).map_err(|error| error.at(Some(since)))?;
        if some.upto <= next {
            return Ok(Found { page, next, more: false });
        }
        next = some.upto;
        some.rows.iter().for_each(|row| page.write(&ChangeRow::of(&row.change), change_size(&row.change)));
        left = left.saturating_sub(some.rows.len());
        if left == 0 || page.is_full() || next - since >= MAX_REVISIONS {
            return Ok(Found { page, next, more: true });
        }
        page.next_step(&app.long_reads).await?;
    }
}

fn change_size(change: &Change) -> usize {
    match change {
        Change::Put(kv) => kv.key.len() + kv.value.len(),
        Change::Delete { key, .. } => key.len(),
    }
}

impl<'a> ChangeRow<'a> {
    pub fn of(change: &'a Change) -> Self {
        match change {
            Change::Put(kv) => Self { r#type: "put", row: Row::of(kv, false) },
            Change::Delete { key, revision } => Self { r#type: "delete", row: Row::bare(key, *revision) },
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use bellwether_node::session::ops::KeyValue;

    #[test]
    fn rows_say_what_they_are() {
        let key = Bytes::from_static(b"a");
        let kv = KeyValue {
            key: key.clone(),
            value: "1.0".into(),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 0,
        };
        let text = |change: Change| serde_json::to_string(&ChangeRow::of(&change)).expect("serialisable");
        assert_eq!(
            text(Change::Put(kv)),
            r#"{"type":"put","key":"a","value":1.0,"revision":3,"createRevision":2,"version":2}"#
        );
        assert_eq!(text(Change::Delete { key, revision: 4 }), r#"{"type":"delete","key":"a","revision":4}"#);
    }
}
