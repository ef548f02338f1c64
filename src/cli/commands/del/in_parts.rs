//! `bellwether del --prefix --compact`: deletes keys in parts, each of which reuses the space of those before it.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bellwether_client::internal::Admin;
use bellwether_client::{Cause, Client, Deleted, Error, Key, KeyRange, KeyValue, ReadOptions, WriteOptions};
use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::ranges;
use crate::cli::ui::output;

/// The keys of one part take at most about this many bytes.
const PART_BYTES: usize = 1 << 20;
/// Only a part of this size waits for the nodes to free space. A larger one is halved at once.
const MIN_PART_BYTES: usize = PART_BYTES / 32;
/// The shortest timeout of a step. It outlasts an election, and the nodes need some seconds to free space.
const MIN_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) async fn delete(
    client: &Client,
    range: &KeyRange,
    options: &WriteOptions,
) -> Result<Deleted, Failure> {
    let mut done = Deleted { deleted: 0, revision: None, is_replay: false };
    let options = WriteOptions { timeout: options.timeout.max(MIN_TIMEOUT), ..options.clone() };
    let ended = delete_parts(client, range, &options, &mut done).await;
    ended.map_err(|error| {
        let advice = match error.cause() == Some(Cause::DiskFull) {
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
    let read = ReadOptions { timeout: options.timeout, ..ReadOptions::default() };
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
        // If others keep adding keys, the rest goes at once, unless that was refused.
        let end = page
            .filter(|_| done.deleted < total || part_bytes < PART_BYTES)
            .and_then(|page| end_of_part(&page.entries, part_bytes));
        let is_smallest = part_bytes == MIN_PART_BYTES;
        match delete_before(client, range, end.as_ref(), options, is_smallest).await {
            Ok(deleted) => *done = Deleted { deleted: done.deleted + deleted.deleted, ..deleted },
            Err(error) if error.cause() == Some(Cause::DiskFull) && !is_smallest => {
                part_bytes /= 2;
                continue;
            }
            Err(error) => return Err(error),
        }

        compact(client).await?;
        // Each part frees space for a larger one.
        part_bytes = PART_BYTES.min(2 * part_bytes);
        bar.set_position(done.deleted);
        if end.is_none() {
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

/// The key before which the next part ends, unless that is the last one. The very last key is a part of its own,
/// because the tombstones of the newest revision outlast a compaction.
fn end_of_part(first: &[KeyValue], max_bytes: usize) -> Option<Key> {
    let (later, mut bytes) = (first.get(1..)?, 0);
    let beyond = later.iter().find(|entry| {
        bytes += entry.key.as_bytes().len();
        bytes > max_bytes
    });
    beyond.or(later.last()).map(|entry| entry.key.clone())
}

async fn delete_before(
    client: &Client,
    range: &KeyRange,
    end: Option<&Key>,
    options: &WriteOptions,
    waits_for_room: bool,
) -> Result<Deleted, Error> {
    let Some(end) = end else { return client.delete_part(range, options, waits_for_room).await };
    let start = match range {
        KeyRange::Prefix(prefix) => prefix,
        _ => "\0",
    };
    if let Some(end) = end.as_str() {
        return client.delete_part(&KeyRange::between(start, end), options, waits_for_room).await;
    }

    // Only etcd's API can name a key that is not text.
    let part =
        json!({"key": BASE64_STANDARD.encode(start), "range_end": BASE64_STANDARD.encode(end.as_bytes())});
    let reply: serde_json::Value =
        Admin::Txn(&json!({"success": [{"request_delete_range": part}]})).send(client).await?;
    let number = |path| reply.pointer(path).and_then(|it| it.as_str()?.parse().ok());
    let deleted = number("/responses/0/response_delete_range/deleted").unwrap_or(0);
    Ok(Deleted { deleted, revision: number("/header/revision"), is_replay: false })
}
