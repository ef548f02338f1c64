//! `GET /v1/usage`: the space that keys use, grouped by their first path segment, like `du` for files.

use std::collections::BTreeMap;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::reply::value;
use crate::request::params::PREFIX;
use crate::request::{Request, range};
use bellwether_base::text::part_end;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Pace, RangeQuery};

/// Limit of parts in a reply. People do not read more, and the reply would grow with the number of keys.
const MAX_PARTS: usize = 10_000;
/// The usual size of the six varints with which a row of the store begins.
const ROW_HEAD_BYTES: u64 = 8;

#[derive(Clone, Copy, Default)]
struct Usage {
    keys: u64,
    bytes: u64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct UsagePart {
    /// The requested prefix and the next path segment.
    prefix: String,
    /// The number of keys in this part.
    keys: u64,
    /// The size of the keys and their current values, without the history.
    bytes: u64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct UsageReply {
    /// The store's revision.
    revision: Revision,
    /// The number of keys with the prefix.
    keys: u64,
    /// The size of those keys and their current values.
    bytes: u64,
    /// The usage by the next path segment, largest first.
    parts: Vec<UsagePart>,
    /// The old versions that a compaction would free. Only in a request without a prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<HistoryUsage>,
}

/// The replaced values and deletions that a compaction would free.
#[derive(Serialize, JsonSchema)]
pub(crate) struct HistoryUsage {
    /// The number of replaced values and deletions.
    versions: u64,
    /// An estimate: the size of the store without that of the current keys.
    bytes: u64,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let (prefix, long_reads) = (request.query.text(PREFIX).unwrap_or_default(), request.long_reads());
    let range = range::of_prefix(Bytes::copy_from_slice(prefix.as_bytes()));
    let mut read =
        request.session.range(RangeQuery { range, ..RangeQuery::default() }, request.read_options()).await?;

    let _entered = long_reads.enter()?;
    let (mut all, mut found) = (Usage::default(), BTreeMap::<Bytes, Usage>::new());
    while read
        .step(|kv| {
            let bytes = (kv.key.len() + kv.value.len()) as u64;
            let part = found.entry(kv.key.slice(..part_end(&kv.key, prefix.len()))).or_default();
            for usage in [part, &mut all] {
                *usage = Usage { keys: usage.keys + 1, bytes: usage.bytes + bytes };
            }
        })
        .map_err(|error| error.at(None))?
    {
        if found.len() > MAX_PARTS {
            let why = format!("there are more than {MAX_PARTS} prefixes");
            return Err(ApiError::invalid(why).with_hint("use a longer prefix"));
        }
        long_reads.next_step().await;
    }

    let part = |(prefix, Usage { keys, bytes }): (Bytes, Usage)| UsagePart {
        prefix: value::show_key(&prefix).0.into_owned(),
        keys,
        bytes,
    };
    let mut parts: Vec<UsagePart> = found.into_iter().map(part).collect();
    parts.sort_by_key(|part| std::cmp::Reverse(part.bytes));
    let history = prefix.is_empty().then(|| {
        let versions = request.session.old_versions();
        let rest = request.session.stats().row_bytes.saturating_sub(all.bytes + all.keys * ROW_HEAD_BYTES);
        HistoryUsage { versions, bytes: if versions == 0 { 0 } else { rest } }
    });
    let body = UsageReply { revision: read.revision(), keys: all.keys, bytes: all.bytes, parts, history };
    Ok(request.reply(&body))
}
