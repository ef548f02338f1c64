//! Rows of `/v1` as JSON, and pages of rows.
//!
//! A long response is read from the store in steps, at one revision, and each row is written as JSON as soon as it is
//! read. A page ends at [`Memory::page_bytes`], so that no request holds more than that. Only a few long pages grow
//! at once, within the budget of replies. Other requests go first between two steps.

use std::borrow::Cow;

use axum::body::{Body, Bytes};
use http::Response;
use schemars::JsonSchema;
use serde::Serialize;

use super::error::ApiError;
use super::lease::LeaseId;
use super::value::{self, ShownValue};
use crate::reply;
use bellwether_api::long_reads::{Collecting, LONG_BYTES, LongReadQueue, PagePermit};
use bellwether_base::types::Revision;
use bellwether_node::config::Memory;
use bellwether_node::session::ops::{Change, KeyValue, Pace};
use bellwether_node::{Budget, Reservation};

/// Room for the fields before the rows: enough unless a key is very long.
const HEAD_BYTES: usize = 256;
/// A long page is kept in chunks of about this size. One growing buffer would take up to three times the page's size.
const CHUNK_BYTES: usize = 64 * 1024;
/// Rows in a reply without `limit`.
pub(crate) const DEFAULT_ROWS: usize = 100;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Row<'a> {
    /// The key.
    key: Cow<'a, str>,
    /// `base64` if the key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_encoding: Option<&'static str>,
    /// The value: JSON, or a string if there is an `encoding`.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<ShownValue<'a>>,
    /// `text` or `base64` if the value is not JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    encoding: Option<&'static str>,
    /// With `/v1/keys?excerpts`, the beginning of the value, instead of the value.
    #[serde(skip_serializing_if = "Option::is_none")]
    excerpt: Option<String>,
    /// The revision at which the key was changed.
    revision: Revision,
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

impl<'a> Row<'a> {
    pub(crate) fn bare(key: &'a [u8], revision: Revision) -> Self {
        let (key, key_encoding) = value::show_key(key);
        Self {
            key,
            key_encoding,
            value: None,
            encoding: None,
            excerpt: None,
            revision,
            create_revision: None,
            version: None,
            lease: None,
        }
    }

    pub(crate) fn with_excerpt(kv: &'a KeyValue) -> Self {
        Self { excerpt: Some(value::excerpt(&kv.value)), ..Self::of(kv, true) }
    }

    pub(crate) fn of(kv: &'a KeyValue, keys_only: bool) -> Self {
        let row = Self {
            create_revision: Some(kv.create_revision),
            version: Some(kv.version),
            lease: LeaseId::of_key(kv),
            ..Self::bare(&kv.key, kv.mod_revision)
        };
        if keys_only {
            return row;
        }
        let (value, encoding) = value::show(&kv.value);
        Self { value: Some(value), encoding, ..row }
    }
}

/// Rows as JSON, up to the size that a reply may have.
pub(crate) struct Page<'a> {
    /// The page ends after the row that exceeds this many bytes, either of JSON or of keys and values that were read.
    max_bytes: usize,
    /// The rows one after the other, with commas in between: the finished chunks, their size, and the rest.
    chunks: Vec<Bytes>,
    chunk_bytes: usize,
    rows: Vec<u8>,
    /// The size of the keys and values.
    bytes: usize,
    held: Reservation,
    long_reads: &'a LongReadQueue,
    /// Held by a page of long values, also while it waits for its turn. Other pages are never refused for those.
    entered: Option<PagePermit<'a>>,
    /// The pace of reads for this page, which has its turn once it is long.
    pub pace: Collecting<'a>,
    /// Held by a page that grows although it is full.
    oversized: Option<PagePermit<'a>>,
    pub left_out: bool,
}

impl<'a> Page<'a> {
    pub(crate) fn new(memory: &Memory, replies: &Budget, long_reads: &'a LongReadQueue) -> Self {
        Self {
            max_bytes: memory.page_bytes,
            chunks: Vec::new(),
            chunk_bytes: 0,
            rows: Vec::new(),
            bytes: 0,
            held: replies.empty_reservation(),
            long_reads,
            entered: None,
            pace: long_reads.collecting(),
            oversized: None,
            left_out: false,
        }
    }

    /// Counts the request among the long ones, or refuses it if there are too many.
    pub(crate) fn enter(&mut self) -> Result<(), ApiError> {
        if self.entered.is_none() {
            self.entered = Some(self.long_reads.enter()?);
        }
        Ok(())
    }

    /// Waits until more rows may be read, or refuses the page if all replies together take too much memory.
    pub(crate) async fn next_step(&mut self) -> Result<(), ApiError> {
        self.held.grow_to(self.chunk_bytes + self.rows.capacity())?;
        // A fleet reads the same folder of short values after each release, and all of them should wait.
        if !self.pace.has_turn() && self.bytes.max(self.json_bytes()) > LONG_BYTES {
            self.enter()?;
        }
        self.pace.next_step().await;
        Ok(())
    }

    /// Like [`Page::next_step`], for a page that cannot end here, even if it is full.
    pub(crate) async fn next_step_of_whole(&mut self) -> Result<(), ApiError> {
        // Without a turn, any number of pages could wait below, so they must be counted.
        if !self.is_full() || !self.pace.has_turn() {
            return self.next_step().await;
        }
        // A reservation beyond the budget would be refused whenever any other reply is held, and so the page might
        // never be finished. Such pages take turns instead.
        if self.oversized.is_none() {
            self.oversized = Some(self.long_reads.begin_oversized_page().await);
        }
        self.long_reads.next_step().await;
        Ok(())
    }

    /// The size of the rows as JSON.
    pub(crate) fn json_bytes(&self) -> usize {
        self.chunk_bytes + self.rows.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.json_bytes() == 0
    }

    /// Escapes and descriptions can make the JSON many times as long as the keys and values, and excerpts much shorter.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.max(self.json_bytes()) >= self.max_bytes
    }

    /// Adds a row. Returns false if there is no room for it.
    pub(crate) fn add(&mut self, row: &impl Serialize, bytes: usize) -> bool {
        if self.is_full() {
            self.left_out = true;
            return false;
        }
        self.write(row, bytes);
        true
    }

    pub(crate) fn write(&mut self, row: &impl Serialize, bytes: usize) {
        if !self.is_empty() {
            self.rows.push(b',');
        }
        self.bytes += bytes;
        self.append(|text| reply::write_json(text, row));
    }

    /// Adds any text, for a reply that is no list of rows. [`Page::into_text`] returns it.
    pub(crate) fn append<T>(&mut self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let written = write(&mut self.rows);
        if self.rows.len() >= CHUNK_BYTES {
            self.chunk_bytes += self.rows.len();
            self.chunks.push(Bytes::copy_from_slice(&self.rows));
            self.rows.clear();
        }
        written
    }

    pub(crate) fn into_text(mut self) -> Vec<Bytes> {
        // The buffer may be far larger than the rest, and only the length of a reply is counted.
        self.rows.shrink_to_fit();
        self.chunks.push(self.rows.into());
        self.chunks
    }

    /// Builds an object from the fields of `head`, with the rows as the last field.
    pub(crate) fn reply(mut self, head: &impl Serialize, name: &str) -> Response<Body> {
        let mut json = Vec::with_capacity(self.rows.len() + HEAD_BYTES);
        reply::write_json(&mut json, head);
        json.pop();
        json.extend_from_slice(format!(",\"{name}\":[").as_bytes());
        // A short page stays in one piece, and so is sent in one frame.
        if !self.chunks.is_empty() {
            self.chunks.insert(0, Bytes::copy_from_slice(&json));
            json.clear();
        }
        json.extend_from_slice(&self.rows);
        json.extend_from_slice(b"]}");
        self.chunks.push(json.into());
        reply::json_chunks(self.chunks)
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangeRow<'a> {
    /// `put` or `delete`. A deletion has only the key and the revision.
    r#type: &'static str,
    #[serde(flatten)]
    row: Row<'a>,
}

impl<'a> ChangeRow<'a> {
    pub(crate) fn of(change: &'a Change) -> Self {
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

    #[test]
    fn change_rows_have_a_type() {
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
