//! Reads of whole ranges.

use bellwether_base::limits::MAX_ROWS;
use bellwether_client::{Client, Error, KeyRange, KeyValue, ReadOptions};

/// The keys that a command reads at once if it reads many. For each page, a node may count all keys after it, so there
/// are as few pages as possible.
pub const PAGE_ROWS: usize = MAX_ROWS as usize;

/// The number of keys in a range.
pub async fn count(client: &Client, range: &KeyRange, options: &ReadOptions) -> Result<u64, Error> {
    let page = client.pages(range, options).with_rows(1).keys_only().next().await?;
    Ok(page.map_or(0, |page| page.count as u64))
}

/// Whether the key is an entry in the queue of a lock or an election. Such a key is coordination state, not data.
pub fn is_queue_entry(entry: &KeyValue) -> bool {
    entry.lease.is_some_and(|lease| bellwether_node::queue_of(entry.key.as_bytes(), lease.number()).is_some())
}
