//! `bellwether del --prefix --compact`: deletes keys in parts, each of which reuses the space of those before it.

use std::time::Duration;

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Deleted, Error, KeyRange, KeyValue, ReadOptions, WriteOptions};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::ranges;
use crate::cli::ui::output;

/// The keys of one part take at most about this many bytes.
const PART_BYTES: usize = 1 << 20;
/// The shortest timeout of a step. It outlasts an election, and the nodes need some seconds to free space.
const MIN_TIMEOUT: Duration = Duration::from_secs(15);

pub fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Refused { message, .. } if message == "Disk full")
}

pub async fn delete(client: &Client, range: &KeyRange, options: &WriteOptions) -> Result<Deleted, Failure> {
    let mut done = Deleted { deleted: 0, revision: None, is_replay: false };
    let options = WriteOptions { timeout: options.timeout.max(MIN_TIMEOUT), ..options.clone() };
    let ended = delete_parts(client, range, &options, &mut done).await;
    ended.map_err(|error| {
        let advice = match is_disk_full(&error) {
            true => "free some space on the nodes' disks, and then the same command continues",
            false if done.deleted == 0 => return error.into(),
            false => "the same command continues",
        };
        Failure::from(error).hint(format_args!("{} deleted so far; {advice}", output::keys(done.deleted)))
    })?;
    Ok(done)
}

async fn delete_parts(
    client: &Client,
    range: &KeyRange,
    options: &WriteOptions,
    done: &mut Deleted,
) -> Result<(), Error> {
    let read = ReadOptions { linearizable: true, timeout: options.timeout, ..ReadOptions::default() };
    let total = ranges::count(client, range, &read).await?;
    if total == 0 {
        return Ok(());
    }
    // A user who may not compact learns that before any key is gone.
    compact(client).await?;

    let bar = output::progress(total);
    let mut part_bytes = PART_BYTES;
    loop {
        let page = client.pages(range, &read).with_rows(ranges::PAGE_ROWS).keys_only().next().await?;
        // If others keep adding keys, the rest goes at once.
        let part = page
            .filter(|_| done.deleted < total)
            .and_then(|page| first_part(range, &page.entries, part_bytes));
        match client.delete_range(part.as_ref().unwrap_or(range), options).await {
            Ok(deleted) => *done = Deleted { deleted: done.deleted + deleted.deleted, ..deleted },
            Err(error) if is_disk_full(&error) && part_bytes == PART_BYTES => {
                part_bytes /= 32;
                continue;
            }
            Err(error) => return Err(error),
        }

        compact(client).await?;
        bar.set_position(done.deleted);
        if part.is_none() {
            bar.finish_and_clear();
            return Ok(());
        }
    }
}

/// Waits until a node has removed the old rows, so that the deletions do not outrun that.
async fn compact(client: &Client) -> Result<(), Error> {
    let revision = ranges::revision_of_read(client, None).await?;
    match Admin::CompactInEtcd(&json!({"revision": revision, "physical": true})).perform(client).await {
        Err(error @ Error::Unauthenticated { .. }) => Err(error),
        Err(error) if !ranges::is_compacted(client, revision).await => Err(error),
        _ => Ok(()),
    }
}

/// The range up to one of its first keys, or `None` if it cannot be divided. The very last key is a part of its own,
/// because the tombstones of the newest revision outlast a compaction.
fn first_part(range: &KeyRange, first: &[KeyValue], max_bytes: usize) -> Option<KeyRange> {
    let start = match range {
        KeyRange::Prefix(prefix) => prefix,
        _ => "\0",
    };
    let (mut bytes, mut end) = (0, None);
    for entry in first.iter().skip(1) {
        bytes += entry.key.as_bytes().len();
        // A request can name only text.
        end = entry.key.as_str().or(end);
        if bytes > max_bytes && end.is_some() {
            break;
        }
    }
    Some(KeyRange::between(start, end?))
}
