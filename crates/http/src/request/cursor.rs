//! Encodes a key as a short cursor for a URL, so that a long response can continue at any key.
//!
//! Over etcd's API, a key can have any bytes, and more of them than the head of a request. A cursor is the key in
//! base64. A long key is named by its beginning, a revision, and the number of keys with that beginning before it:
//! `a2tr….7.2` is the third key that begins with `kkk…` at revision 7.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;

use super::params::CURSOR;
use super::query::digits;
use super::{Request, range};
use crate::reply::error::ApiError;
use bellwether_api::limits::MAX_KEY_BYTES;
use bellwether_base::types::Revision;
use bellwether_node::session::ReadOptions;
use bellwether_node::session::ops::{KeyRange, Pace, RangeQuery, RangeRead};

impl Request<'_> {
    /// The cursor of a key that exists at one of these revisions.
    pub(crate) async fn cursor_of(&self, key: &Bytes, revisions: &[Revision]) -> Result<String, ApiError> {
        if key.len() <= MAX_KEY_BYTES {
            return Ok(BASE64.encode(key));
        }

        let start = key.slice(..MAX_KEY_BYTES);
        for &at in revisions {
            if self.count(KeyRange::One(key.clone()), at).await? == 1 {
                let before = self.count(KeyRange::Between(start.clone(), key.clone()), at).await?;
                return Ok(format!("{}.{at}.{before}", BASE64.encode(start)));
            }
        }
        Err(ApiError::unexpected("a reply ends at a key that does not exist"))
    }

    /// The key of the parameter `cursor`, which must lie in the range.
    pub(crate) async fn cursor_in(&self, range: &KeyRange) -> Result<Option<Bytes>, ApiError> {
        let Some(cursor) = self.query.text(CURSOR) else { return Ok(None) };
        let invalid = || ApiError::invalid("cursor must come from a reply about the same keys");
        let decoded = |text: &str| BASE64.decode(text).map(Bytes::from).map_err(|_| invalid());

        let key = match cursor.split('.').collect::<Vec<_>>()[..] {
            [key] => Some(decoded(key)?),
            [start, at, before] => {
                let (at, before) = digits(at).zip(digits(before)).ok_or_else(invalid)?;
                self.nth_key(decoded(start)?, at, before).await?
            }
            _ => None,
        };
        key.filter(|key| range.contains(key)).map(Some).ok_or_else(invalid)
    }

    async fn count(&self, range: KeyRange, at: Revision) -> Result<usize, ApiError> {
        let read = self.read_at(at, RangeQuery { range, count_only: true, ..RangeQuery::default() }).await?;
        Ok(read.collect(self.long_reads()).await.map_err(|error| error.at(Some(at)))?.count)
    }

    async fn nth_key(&self, prefix: Bytes, at: Revision, n: u64) -> Result<Option<Bytes>, ApiError> {
        let query = RangeQuery { range: range::of_prefix(prefix), keys_only: true, ..RangeQuery::default() };
        let mut read = self.read_at(at, query).await?;

        let (mut seen, mut found) = (0, None);
        loop {
            let has_more = read.step(|kv| {
                if seen == n {
                    found = Some(kv.key);
                }
                seen += 1;
            });
            if !has_more.map_err(|error| error.at(Some(at)))? || found.is_some() {
                return Ok(found);
            }
            self.long_reads().next_step().await;
        }
    }

    async fn read_at(&self, at: Revision, query: RangeQuery) -> Result<RangeRead, ApiError> {
        // Another node may have made the cursor, and this one may be behind.
        let options = ReadOptions { min_revision: Some(at), ..ReadOptions::newest(true, self.timeout()) };
        Ok(self.session.range(RangeQuery { at: Some(at), ..query }, options).await?)
    }
}
