//! Reads of whole ranges, and of the revisions that are readable.

use bellwether_base::limits::MAX_ROWS;
use bellwether_client::internal::Admin;
use bellwether_client::{Cause, Client, Error, KeyRange, KeyValue, ReadOptions};

use crate::cli::Failure;

/// The keys that a command reads at once if it reads many. For each page, a node may count all keys after it, so there
/// are as few pages as possible.
pub(crate) const PAGE_ROWS: usize = MAX_ROWS as usize;

/// Deleting, replacing or granting the prefix `''` or `/` needs `--all`, because an unset variable in `"$NAME"` or
/// `"$NAME/"` gives these, and Kubernetes keeps its keys below `/`.
pub(crate) fn check_scope(prefix: &str, has_all: bool) -> Result<(), Failure> {
    let wide = match prefix {
        "" => "the prefix is empty, so this affects every key",
        "/" => "the prefix is only /, so this affects every key that begins with /",
        _ if has_all => {
            return Err(Failure::usage("--all is only for the prefixes '' and /").hint("leave it out"));
        }
        _ => return Ok(()),
    };
    if has_all { Ok(()) } else { Err(Failure::usage(wide).hint("if you mean that, add --all")) }
}

/// The number of keys in a range.
pub(crate) async fn count(client: &Client, range: &KeyRange, options: &ReadOptions) -> Result<u64, Error> {
    let page = client.pages(range, options).with_rows(1).keys_only().next().await?;
    Ok(page.map_or(0, |page| page.count as u64))
}

/// Whether the key is an entry in the queue of a lock or an election. Such a key is coordination state, not data.
pub(crate) fn is_queue_entry(entry: &KeyValue) -> bool {
    entry.lease.is_some_and(|lease| bellwether_node::queue_of(entry.key.as_bytes(), lease.number()).is_some())
}

/// The node refuses to compact the same history twice, which is no failure for a command.
pub(crate) async fn is_compacted(client: &Client, revision: u64) -> bool {
    let read = revision_of_read(client, Some(revision.saturating_sub(1).max(1))).await;
    // Revision 1 has no history before it.
    revision <= 1 || matches!(read, Err(Error::Compacted { .. }))
}

pub(crate) async fn revision_of_read(client: &Client, revision: Option<u64>) -> Result<u64, Error> {
    #[derive(serde::Deserialize)]
    struct Page {
        revision: u64,
    }
    Ok(Admin::FirstKey { revision }.send::<Page>(client).await?.revision)
}

/// `None` if the user has no permission for the keys.
pub(crate) fn unless_denied<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.cause() == Some(Cause::PermissionDenied) => Ok(None),
        result => result.map(Some),
    }
}
