//! `/v1/keys`: reads the keys of a range, page by page, at one revision, and deletes them.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::rows::{DEFAULT_ROWS, Row};
use crate::request::params::{ALL, EXCERPTS, KEYS_ONLY, REVISION, SINCE};
use crate::request::write::{Write, WriteOutcome, Writer};
use crate::request::{Request, range};
use bellwether_api::limits::MAX_KEY_BYTES;
use bellwether_base::error::{Error, Result};
use bellwether_base::types::Revision;
use bellwether_node::session::ReadOptions;
use bellwether_node::session::ops::{
    Compare, Comparison, Delete, KeyRange, RangeQuery, Txn, TxnOp, TxnReply, With,
};

#[derive(Serialize, JsonSchema)]
pub(crate) struct KeysHead {
    /// The revision that the rows show. Pass it as `revision` for the next page.
    revision: Revision,
    /// The number of keys in the range, including those that the page does not show.
    count: usize,
    /// True if there is another page.
    more: bool,
    /// The value of `start` for the next page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    /// The value of `cursor` for the next page, if the last key is too long for `start`, or not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let params = &request.query;
    let (at, keys_only) = (params.number(REVISION), params.flag(KEYS_ONLY));
    let excerpts = params.flag(EXCERPTS) && !keys_only;
    let mut range = range::of(params)?;
    if let Some(last) = request.cursor_in(&range).await? {
        range = range.after(&last);
    }

    let query =
        RangeQuery { range, at, limit: params.limit_or(DEFAULT_ROWS), keys_only, ..RangeQuery::default() };
    let mut read = request.session.range(query, request.read_options()).await?;
    let (mut page, mut last) = (request.page(), None);
    loop {
        let step = read.step(|kv| {
            let row = if excerpts { Row::with_excerpt(&kv) } else { Row::of(&kv, keys_only) };
            if page.add(&row, kv.key.len() + kv.value.len()) {
                last = Some(kv.key);
            }
        });
        if !step.map_err(|error| error.at(at))? {
            break;
        }
        if page.is_full() {
            read.only_count();
        }
        page.next_step().await?;
    }

    let (count, more) = read.summary();
    let (revision, more) = (at.unwrap_or(read.revision()), more || page.left_out);
    let mut head = KeysHead { revision, count, more, next: None, cursor: None };
    if let Some(last) = last.filter(|_| more) {
        // The next page starts just after the last key. Keys from other protocols may not be text.
        head.next = std::str::from_utf8(&last).ok().map(|last| format!("{last}\0"));
        if head.next.is_none() || last.len() > MAX_KEY_BYTES {
            head.cursor = Some(request.cursor_of(&last, &[revision]).await?);
        }
    }
    Ok(reply::with_node_headers(request.session, page.reply(&head, "keys")))
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct DeleteReply {
    /// Always `true`.
    success: bool,
    /// The number of deleted keys.
    deleted: u64,
    /// The store's revision after the deletion.
    revision: Revision,
}

struct DeleteKeys(KeyRange);

impl Write for DeleteKeys {
    type Result = DeleteReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<DeleteReply>> {
        let delete = Delete { range: self.0, prev_kv: false };
        let done =
            WriteOutcome::applied(writer.session().delete(delete, None, writer.options).await?, |it| {
                it.revision
            })?;
        Ok(done.map(|it| DeleteReply { success: true, deleted: it.deleted, revision: it.revision }))
    }
}

/// Has no result if a key of the range was written after the revision.
struct DeleteUnchanged(KeyRange, Revision);

impl Write for DeleteUnchanged {
    type Result = Option<DeleteReply>;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Option<DeleteReply>>> {
        let Self(range, since) = self;
        let with = With::ModRevision(i64::try_from(since.saturating_add(1)).unwrap_or(i64::MAX));
        let compares = vec![Compare { range: range.clone(), comparison: Comparison::Less, with }];
        let txn = Txn {
            compares,
            success: vec![TxnOp::Delete(Delete { range, prev_kv: false })],
            failure: Vec::new(),
        };

        let done = WriteOutcome::applied(writer.session().txn(txn, writer.options).await?, |it| it.revision)?;
        Ok(done.map(|done| match &done.replies[..] {
            [TxnReply::Deleted(it)] => {
                Some(DeleteReply { success: true, deleted: it.deleted, revision: done.revision })
            }
            _ => None,
        }))
    }
}

pub(crate) async fn delete(request: &Request<'_>) -> ApiResult {
    let range = range::of(&request.query)?;
    if (range == KeyRange::default()) != request.query.flag(ALL) {
        let hint = "name them with prefix, or with start and end; all=true alone deletes all keys";
        return Err(ApiError::invalid("which keys?").with_hint(hint));
    }

    let Some(since) = request.query.number(SINCE) else {
        let written = request.write(DeleteKeys(range)).await?;
        return Ok(written.reply(&written.result));
    };
    require_reached(request, since).await?;
    let written = request.write(DeleteUnchanged(range, since)).await?;
    Ok(written.reply(written.result.as_ref().ok_or_else(|| ApiError::folder_changed("a key"))?))
}

/// No key is newer than a revision of another cluster that is ahead, so that condition would always hold.
async fn require_reached(request: &Request<'_>, asked: Revision) -> Result<()> {
    let session = request.session;
    if asked > session.revision() {
        // This node may only be behind.
        session.readable(ReadOptions::newest(false, request.timeout())).await?;
    }

    let current = session.revision();
    if asked > current { Err(Error::FutureRevision { asked, current }) } else { Ok(()) }
}
