//! The space that a tombstone takes in the database.

use super::pages::PAGE_BYTES;

/// A tombstone's id, its numbers and its share of the inner pages, in bytes.
pub(crate) const OVERHEAD_BYTES: u64 = 32;

/// The space of one tombstone without its author, which the index does not know.
pub(crate) fn cost(key: &[u8]) -> u64 {
    cost_with_author(key, 0)
}

/// The space of one tombstone, including its share of the page's unused end.
pub(crate) fn cost_with_author(key: &[u8], author_bytes: u64) -> u64 {
    let bytes = key.len() as u64 + author_bytes + OVERHEAD_BYTES;
    PAGE_BYTES.checked_div(PAGE_BYTES / bytes).unwrap_or(bytes.next_power_of_two())
}
