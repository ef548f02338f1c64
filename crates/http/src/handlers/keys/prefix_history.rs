//! `GET /v1/history/{key}?prefix`: the changes of all keys with a prefix, newest first.

use std::borrow::Cow;

use bytes::Bytes;

use super::history::{ChangeFields, ChangedPart, HistoryHead, Omitted, PreviousValue, VersionRow};
use crate::reply::error::{ApiError, ApiResult};
use crate::reply::rows::{DEFAULT_ROWS, Page};
use crate::reply::{self, value};
use crate::request::params::{BEFORE, CURSOR, EXCERPTS, GROUP, SINCE, SKIP_LEASED};
use crate::request::{Request, range};
use bellwether_api::long_reads::LONG_BYTES;
use bellwether_base::diff::{ChangedField, ChangedFields, first_difference};
use bellwether_base::error::Error;
use bellwether_base::history::ChangeId;
use bellwether_node::session::ops::{FoundChange, KeyValue, KeyVersion, RangeHistory, ReadError};

/// A page ends after this many changes, even if all were skipped. More could take longer than a second. Only in a
/// range with millions of keys it goes on, until the visit of those keys has paid off.
const MAX_EXAMINED: usize = 100_000;
/// With `group`, the rows of one revision: enough to recognise a transaction.
const GROUP_ROWS: usize = 3;

/// One page while it is read.
struct Listing<'a> {
    request: &'a Request<'a>,
    history: RangeHistory,
    page: Page<'a>,
    /// The next change, which belongs to the next page if this one ends here.
    next: Option<FoundChange>,
    /// The last change that was listed, counted or skipped, and the number of those.
    last: Option<ChangeId>,
    examined: usize,
    /// The bytes that were read or written since the page last reserved memory.
    unreserved_bytes: usize,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let prefix = if request.raw_name().is_empty() { Cow::Borrowed("") } else { request.key()? };
    let range = range::of_prefix(Bytes::copy_from_slice(prefix.as_bytes()));
    let since = request.query.number(SINCE).unwrap_or_default();
    let cursor = request.query.text(CURSOR).map(str::parse).transpose();
    let cursor = cursor.map_err(|why| ApiError::invalid(format!("the parameter cursor: {why}")))?;
    let before = request.query.number(BEFORE).map(ChangeId::first_of).into_iter().chain(cursor).min();

    let history = request.session.range_history(range, since, before, request.read_options()).await?;
    let mut listing = Listing {
        request,
        history,
        page: request.page(),
        next: None,
        last: None,
        examined: 0,
        unreserved_bytes: 0,
    };
    listing.page.enter()?;
    listing.fill().await?;

    let head = HistoryHead {
        key: &prefix,
        revision: listing.history.revision(),
        oldest_revision: listing.history.oldest(),
        more: listing.next.is_some(),
        cursor: listing.next.and(listing.last).map(|last| last.to_string()),
    };
    Ok(reply::with_node_headers(request.session, listing.page.reply(&head, "versions")))
}

fn unreadable(error: ReadError) -> Error {
    error.at(None)
}

impl Listing<'_> {
    async fn fill(&mut self) -> Result<(), ApiError> {
        let mut left = self.request.query.limit_or(DEFAULT_ROWS);
        self.advance().await?;
        while let Some(change) = self.next
            && left > 0
            && !self.page.is_full()
            && self.examined < MAX_EXAMINED.max(self.history.batch())
        {
            self.advance().await?;
            if self.skips(change)? {
                continue;
            }

            left -= 1;
            if self.request.query.flag(GROUP) {
                self.write_group(change).await?;
            } else {
                self.write(change, None).await?;
            }
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<(), ApiError> {
        self.examined += 1;
        self.last = self.next.map(|change| change.id());
        self.next = self.history.next(self.request.long_reads()).await.map_err(unreadable)?;
        Ok(())
    }

    fn skips(&mut self, change: FoundChange) -> Result<bool, Error> {
        Ok(self.request.query.flag(SKIP_LEASED) && self.history.is_leased(change).map_err(unreadable)?)
    }

    /// Lists the first changes of a revision, and counts the others. Counting needs only the index, so it includes
    /// the changes that `skip_leased` would leave out.
    async fn write_group(&mut self, mut pending: FoundChange) -> Result<(), ApiError> {
        let mut omitted = Omitted::default();
        let mut rows = 1;
        while let Some(change) = self.next.filter(|next| next.id().revision == pending.id().revision) {
            self.advance().await?;
            if rows == GROUP_ROWS {
                omitted.changes += 1;
                omitted.deletions += u64::from(change.is_deletion());
            } else if !self.skips(change)? {
                self.write(pending, None).await?;
                pending = change;
                rows += 1;
            }
        }
        self.write(pending, Some(omitted).filter(|omitted| omitted.changes > 0)).await
    }

    async fn write(&mut self, change: FoundChange, omitted: Option<Omitted>) -> Result<(), ApiError> {
        let (written, previous) = self.history.read(change).map_err(unreadable)?;
        let bytes =
            written.key.len() + written.value.len() + previous.as_ref().map_or(0, |kv| kv.value.len());
        let revision = change.id().revision;
        let time_ms = self.request.session.time_of(revision);
        let version = KeyVersion { revision, time_ms, kv: (!change.is_deletion()).then(|| written.clone()) };

        let (key, key_encoding) = value::show_key(&written.key);
        let has_values = !self.request.query.flag(EXCERPTS);
        let described = version.kv.as_ref().filter(|_| !has_values).map(|kv| describe(previous.as_ref(), kv));
        let (excerpt, differences) = described.unzip();
        let fields = ChangeFields {
            key: Some(key),
            key_encoding,
            cursor: Some(change.id().to_string()),
            previous: previous.as_ref().filter(|_| has_values).map(PreviousValue::of),
            excerpt,
            differences: differences.flatten(),
            omitted,
        };
        let author = self.request.session.author_of(&written.key, revision)?;
        let json_before = self.page.json_bytes();
        self.page.write(&VersionRow::of(&version, author, has_values, fields), bytes);

        // Only a long page takes one of the few permits, so that a long search does not keep lists waiting.
        self.unreserved_bytes += bytes.max(self.page.json_bytes() - json_before);
        if self.unreserved_bytes > LONG_BYTES {
            self.unreserved_bytes = 0;
            self.page.next_step().await?;
        }
        Ok(())
    }
}

/// A write in one line, and the parts of that line: the changed fields of an object, or else the old and the new value.
fn describe(old: Option<&KeyValue>, new: &KeyValue) -> (String, Option<Vec<ChangedPart>>) {
    let Some(KeyValue { value: old, .. }) = old.filter(|old| old.value != new.value) else {
        return (value::excerpt(&new.value), None);
    };
    // Parsing long values would keep other requests waiting.
    let is_short = old.len() + new.value.len() <= LONG_BYTES;

    if let Some(fields) = is_short.then(|| ChangedFields::between(old, &new.value)).flatten() {
        let line = fields.to_string();
        let parts = fields.listed.into_iter();
        let parts = parts.map(|ChangedField { path, from, to }| ChangedPart { path: Some(path), from, to });
        // The line says that there are more, and the parts could not.
        return (line, (fields.omitted == 0).then(|| parts.collect()));
    }

    let [from, to] =
        if is_short { first_difference(old, &new.value) } else { value::excerpts(old, &new.value) };
    (format!("{from} → {to}"), Some(vec![ChangedPart { path: None, from: Some(from), to: Some(to) }]))
}
