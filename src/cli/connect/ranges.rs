//! Reads of whole ranges.

use bellwether_client::{Client, Error, KeyRange, ReadOptions};

/// The number of keys in a range.
pub async fn count(client: &Client, range: &KeyRange, options: &ReadOptions) -> Result<u64, Error> {
    let page = client.pages(range, options).with_rows(1).keys_only().next().await?;
    Ok(page.map_or(0, |page| page.count as u64))
}
