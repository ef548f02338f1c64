//! Reads and writes of keys.

use std::sync::atomic::Ordering;
use std::time::SystemTime;

use http::Method;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::call_queue::CallQueue;
use crate::client::lock;
use crate::options::DEFAULT_TIMEOUT;
use crate::reply::{self, Cluster, found, is_replay, parse, unexpected_reply};
use crate::requests::{Read, Repeat, Write};
use crate::rows::{Row, present};
use crate::target::Target;
use crate::value::{Encoding, OCTETS};
use crate::{
    Ack, Client, Entry, Error, KeyRange, KeyValue, LeaseId, ReadOptions, Value, WriteOptions, Written,
};

/// The rows of a page, unless the caller chooses another number. The server also ends a page after some
/// megabytes.
const PAGE_ROWS: usize = 1000;
/// With a longer `start`, a request might exceed the 64 KiB of a head, because a byte can take three in a URL.
const MAX_START_BYTES: usize = 16 * 1024;

/// The keys of a range, all at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// To continue with all later changes, pass this to [`Client::watch`].
    pub revision: u64,
    pub entries: Vec<KeyValue>,
}

/// A part of a long list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// All pages have the same revision.
    pub revision: u64,
    /// The number of keys from this page on, including those of later pages.
    pub count: usize,
    pub entries: Vec<KeyValue>,
}

/// A range that is read page by page, so that a list of any length needs little memory. All pages show the
/// state at the same revision.
pub struct Pages {
    client: Client,
    range: KeyRange,
    options: ReadOptions,
    rows: usize,
    keys_only: bool,
    /// The position at which the next page begins.
    next: Next,
    cluster: Cluster,
}

enum Next {
    Beginning,
    From(String),
    /// After a key that does not fit into `start`.
    Cursor(String),
    End,
}

/// The deletion of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    pub deleted: u64,
    pub revision: Option<u64>,
    pub is_replay: bool,
}

/// A counter after an addition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    pub value: i64,
    pub revision: Option<u64>,
    pub is_replay: bool,
}

/// Versions of a key, the newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The revision of the store.
    pub revision: u64,
    /// Versions before this revision may be deleted.
    pub oldest_revision: u64,
    /// Whether there are older versions. Pass the revision of the last one as `before` to read them.
    pub more: bool,
    pub versions: Vec<KeyVersion>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyVersion {
    pub revision: u64,
    pub time: Option<SystemTime>,
    /// `None` if the key was deleted at this revision.
    pub value: Option<Value>,
    /// The number of writes since the key was missing.
    pub version: u64,
    pub create_revision: u64,
    /// The lease that the key had in this version.
    pub lease: Option<LeaseId>,
    /// The user who made the change. `None` if authentication was off.
    pub user: Option<String>,
    /// Whether the key was deleted because its lease had expired.
    pub expired: bool,
}

#[derive(Deserialize)]
struct PageBody<'a> {
    revision: u64,
    count: usize,
    more: bool,
    next: Option<String>,
    cursor: Option<String>,
    #[serde(borrow)]
    keys: Vec<Row<'a>>,
}

#[derive(Deserialize)]
struct DeletedBody {
    deleted: u64,
    revision: Option<u64>,
}

#[derive(Deserialize)]
struct CountBody {
    value: i64,
    revision: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HistoryBody<'a> {
    revision: u64,
    #[serde(default)]
    oldest_revision: u64,
    more: bool,
    #[serde(borrow)]
    versions: Vec<VersionRow<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VersionRow<'a> {
    revision: u64,
    time: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    encoding: Option<Encoding>,
    #[serde(default)]
    version: u64,
    #[serde(default)]
    create_revision: u64,
    lease: Option<LeaseId>,
    user: Option<String>,
    #[serde(default)]
    expired: bool,
}

impl VersionRow<'_> {
    pub(crate) fn read(self) -> Result<KeyVersion, String> {
        let time = self.time.map(|time| time.parse::<jiff::Timestamp>()?.try_into()).transpose();
        Ok(KeyVersion {
            revision: self.revision,
            time: time.map_err(|error: jiff::Error| error.to_string())?,
            value: self.value.map(|value| Value::from_fields(value, self.encoding)).transpose()?,
            version: self.version,
            create_revision: self.create_revision,
            lease: self.lease,
            user: self.user,
            expired: self.expired,
        })
    }
}

impl Client {
    /// Makes all reads of keys local, also those that take no options.
    #[doc(hidden)]
    pub fn read_locally(&self) {
        self.inner.reads_locally.store(true, Ordering::Relaxed);
    }

    pub(crate) fn reads_locally(&self) -> bool {
        self.inner.reads_locally.load(Ordering::Relaxed)
    }

    /// A read always names its consistency, because a node may have another default.
    pub(crate) fn read_of(&self, target: Target, options: &ReadOptions) -> Read {
        let (consistency, queue) = match options.linearizable && !self.reads_locally() {
            true => ("linearizable", CallQueue::Ordinary),
            false => ("local", CallQueue::LocalReads),
        };
        let target = options.on(target.with("consistency", consistency));
        Read { queue: Some(queue), ..Read::new(target, options.timeout) }
    }

    pub(crate) fn with_consistency(&self, target: Target) -> Target {
        self.read_of(target, &ReadOptions::default()).target
    }

    /// Reads the value of `key`. Returns `None` if the key does not exist.
    pub async fn get(&self, key: &str, options: &ReadOptions) -> Result<Option<Entry>, Error> {
        let mut read = self.read_of(Target::of("/key", key)?, options);
        if options.raw {
            read.headers.push(("accept", OCTETS.to_owned()));
        }
        let response = self.read(read).await?;
        response.map(|response| reply::entry(&response)).transpose()
    }

    /// Stores `value` under `key`.
    pub async fn put(&self, key: &str, value: Value, options: &WriteOptions) -> Result<Written, Error> {
        let mut write = self.key_write(Method::PUT, Target::of("/key", key)?, options);
        write.set_value(value);
        reply::written(&found(self.write(write).await?)?)
    }

    /// Removes `key`. Returns `None` if the key did not exist.
    pub async fn delete(&self, key: &str, options: &WriteOptions) -> Result<Option<Written>, Error> {
        options.only(true, false)?;
        let write = self.key_write(Method::DELETE, Target::of("/key", key)?, options);
        self.write(write).await?.map(|response| reply::written(&response)).transpose()
    }

    /// Atomically adds `by` to the integer under `key`, so concurrent increments are never lost. A missing key counts
    /// as 0. If the value is not an integer or would overflow, the error is [`Error::Conflict`].
    pub async fn increment(&self, key: &str, by: i64, options: &WriteOptions) -> Result<Count, Error> {
        options.only(true, false)?;
        let target = Target::of("/v1/increment", key)?.with("by", by);
        let response = found(self.write(self.key_write(Method::POST, target, options)).await?)?;
        let CountBody { value, revision } = parse(&response)?;
        Ok(Count { value, revision, is_replay: is_replay(&response) })
    }

    /// Deletes all keys of a range at one revision.
    pub async fn delete_range(&self, range: &KeyRange, options: &WriteOptions) -> Result<Deleted, Error> {
        self.delete_part(range, options, true).await
    }

    /// Like [`Client::delete_range`], for a caller that may rather try a smaller range than wait for room on the disk.
    #[doc(hidden)]
    pub async fn delete_part(
        &self,
        range: &KeyRange,
        options: &WriteOptions,
        waits_for_room: bool,
    ) -> Result<Deleted, Error> {
        options.only(false, false)?;
        let target = Target::new("/v1/keys").with_range(range);
        let target = if *range == KeyRange::All { target.with("all", true) } else { target };
        let write = Write { waits_for_room, ..self.key_write(Method::DELETE, target, options) };
        let response = found(self.write(write).await?)?;
        let DeletedBody { deleted, revision } = parse(&response)?;
        Ok(Deleted { deleted, revision, is_replay: is_replay(&response) })
    }

    /// Reads all keys of a range. Use [`Client::pages`] for ranges that may not fit into memory.
    pub async fn list(&self, range: &KeyRange, options: &ReadOptions) -> Result<Listing, Error> {
        self.pages(range, options).read_all().await
    }

    /// Reads a range page by page.
    pub fn pages(&self, range: &KeyRange, options: &ReadOptions) -> Pages {
        Pages {
            client: self.clone(),
            range: range.clone(),
            options: options.clone(),
            rows: PAGE_ROWS,
            keys_only: false,
            next: Next::Beginning,
            cluster: Cluster::default(),
        }
    }

    /// Reads up to `limit` versions of a key, from the newest one before the revision `before`. Returns `None`
    /// if the key has none.
    pub async fn history(
        &self,
        key: &str,
        limit: usize,
        before: Option<u64>,
    ) -> Result<Option<History>, Error> {
        let target = Target::of("/v1/history", key)?.with("limit", limit).with_some("before", before);
        let Some(response) = self.read(Read::new(self.with_consistency(target), DEFAULT_TIMEOUT)).await?
        else {
            return Ok(None);
        };
        let body: HistoryBody = parse(&response)?;
        let versions: Result<Vec<_>, _> = body.versions.into_iter().map(VersionRow::read).collect();
        let versions = versions.map_err(|why| unexpected_reply(&response, why))?;
        let (revision, oldest_revision, more) = (body.revision, body.oldest_revision, body.more);
        let is_empty = versions.is_empty();
        Ok((!is_empty).then_some(History { revision, oldest_revision, more, versions }))
    }

    pub(crate) fn key_write(&self, method: Method, target: Target, options: &WriteOptions) -> Write {
        let mut write = Write::new(method, options.on(target), options.timeout);
        write.queue = Some(CallQueue::Ordinary);
        write.headers.extend(options.header());
        write.repeat = match (options.ack, &options.idempotency_key) {
            (Some(Ack::Leader), None) => Repeat::Never,
            (_, key) => Repeat::Keyed(key.clone()),
        };
        write
    }
}

impl Pages {
    /// Sets the largest number of keys in a page, from 1 to 10,000.
    pub fn with_rows(mut self, rows: usize) -> Self {
        self.rows = rows;
        self
    }

    /// Leaves out the values.
    pub fn keys_only(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// Begins the next page at this key, for example behind a prefix whose other keys are of no interest. Has no
    /// effect after the last page, or if the key is too long for a request.
    pub fn skip_to(&mut self, start: impl Into<String>) {
        let start = start.into();
        if !matches!(self.next, Next::End) && start.len() <= MAX_START_BYTES {
            self.next = Next::From(start);
        }
    }

    pub(crate) async fn read_all(mut self) -> Result<Listing, Error> {
        let mut listing = Listing { revision: 0, entries: Vec::new() };
        while let Some(page) = self.next().await? {
            listing.revision = page.revision;
            listing.entries.extend(page.entries);
        }
        Ok(listing)
    }

    /// Returns the next page, or `None` at the end. There is always a first page, which may be empty.
    ///
    /// After an error, call this function again to continue with the same page.
    pub async fn next(&mut self) -> Result<Option<Page>, Error> {
        let start = match &self.next {
            Next::Beginning | Next::Cursor(_) => None,
            Next::From(start) => Some(start),
            Next::End => return Ok(None),
        };
        let target = Target::new("/v1/keys").with("limit", self.rows);
        let mut target = match (&self.range, start) {
            (range @ KeyRange::Key(_), _) | (range, None) => target.with_range(range),
            (KeyRange::Prefix(prefix), Some(start)) => target.with("prefix", prefix).with("start", start),
            (KeyRange::Between(_, end), Some(start)) => target.with("start", start).with("end", end),
            (KeyRange::All | KeyRange::From(_), Some(start)) => target.with("start", start),
        };
        if self.keys_only {
            target = target.with("keys_only", true);
        }
        if let Next::Cursor(cursor) = &self.next {
            target = target.with("cursor", cursor);
        }
        let read = self.client.read_of(target, &self.options);
        let response = found(self.client.read(Read { headers: self.cluster.headers(), ..read }).await?)?;

        let body: PageBody = parse(&response)?;
        let entries: Result<Vec<_>, _> = body.keys.into_iter().map(Row::entry).collect();
        let entries = entries.map_err(|why| unexpected_reply(&response, why))?;
        self.next = match (body.more, body.cursor, body.next) {
            (false, ..) => Next::End,
            (true, Some(cursor), _) => Next::Cursor(cursor),
            (true, None, Some(start)) => Next::From(start),
            (true, None, None) => {
                return Err(unexpected_reply(
                    &response,
                    "the list cannot continue after a key that is not text",
                ));
            }
        };
        self.cluster.learn(response.headers());
        *lock(&self.client.inner.listed) = (body.revision, self.cluster.clone());
        self.options.revision = Some(body.revision);
        // Another node may answer next, and it may not have reached this revision yet.
        self.options.min_revision = Some(body.revision);
        Ok(Some(Page { revision: body.revision, count: body.count, entries }))
    }
}
