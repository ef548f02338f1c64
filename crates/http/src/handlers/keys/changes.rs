//! `GET /v1/changes`: all changes since a revision, page by page. With `wait`, the reply waits until there is one.

use schemars::JsonSchema;
use serde::Serialize;

use super::watch;
use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::rows::{ChangeRow, DEFAULT_ROWS, Page};
use crate::request::params::{SINCE, WAIT};
use crate::request::{Request, range};
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Change, KeyRange, PageLimit};

/// The size of one step, which takes some hundred microseconds.
const STEP: PageLimit = PageLimit { rows: 128, bytes: 128 << 10 };
/// A page ends after this many revisions, also if it is about few keys and has found nothing. Reading more
/// would take longer than a second.
const MAX_REVISIONS: u64 = 200_000;

#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangesHead {
    /// The store's revision.
    revision: Revision,
    /// The value of `since` for the next page.
    next: Revision,
    /// True if the page ended at a limit, so more changes may follow.
    more: bool,
}

/// The changes that were read for one reply.
struct ChangesPage<'a> {
    page: Page<'a>,
    /// All changes up to this revision were read.
    next: Revision,
    more: bool,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let _permit = request.shared.long_calls.enter()?;
    let (session, range) = (request.session, range::of(&request.query)?);
    let mut found = read(request, &range, request.query.number(SINCE).unwrap_or_default()).await?;

    if let Some(wait) = request.query.time(WAIT).filter(|_| found.page.is_empty() && !found.more) {
        let since = found.next;
        // Other long pages may go on while this client waits.
        drop(found);
        let waited = watch::wait_for_change(session, range.clone(), since, wait).await?;
        found = match waited.is_stopping && waited.quiet_until > since {
            // After a refusal, the client would ask the next node for history that it may have compacted.
            true => ChangesPage { page: request.page(), next: waited.quiet_until, more: false },
            false => read(request, &range, waited.quiet_until).await?,
        };
    }

    let ChangesPage { page, next, more } = found;
    let head = ChangesHead { revision: session.revision(), next, more };
    Ok(reply::with_node_headers(session, page.reply(&head, "changes")))
}

/// If `since` is a revision that this node does not have yet, the page is empty. The client may have it from
/// a node that is ahead, and asks again.
async fn read<'a>(
    request: &Request<'a>,
    range: &KeyRange,
    since: Revision,
) -> Result<ChangesPage<'a>, ApiError> {
    let mut reader = request.session.changes(range.clone(), since, request.read_options()).await?;

    let (mut page, mut next, mut left) = (request.page(), since, request.query.limit_or(DEFAULT_ROWS));
    loop {
        // A page has whole revisions, so `limit` does not count inside one.
        let rows = if reader.is_inside_revision() { STEP.rows } else { STEP.rows.min(left) };
        let some = reader.read(PageLimit { rows, ..STEP }).map_err(|error| error.at(Some(since)))?;
        some.rows.iter().for_each(|row| page.write(&ChangeRow::of(&row.change), change_size(&row.change)));
        left = left.saturating_sub(some.rows.len());
        if reader.is_inside_revision() {
            page.next_step_of_whole().await?;
            continue;
        }

        if some.upto <= next {
            return Ok(ChangesPage { page, next, more: false });
        }
        next = some.upto;
        if left == 0 || page.is_full() || next - since >= MAX_REVISIONS {
            return Ok(ChangesPage { page, next, more: true });
        }
        page.next_step().await?;
    }
}

fn change_size(change: &Change) -> usize {
    match change {
        Change::Put(kv) => kv.key.len() + kv.value.len(),
        Change::Delete { key, .. } => key.len(),
    }
}
