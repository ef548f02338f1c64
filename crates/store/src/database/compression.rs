//! Compresses large values in the database (docs/adr/0070).
//!
//! Only the database has compressed rows. The tail, snapshots and hashes have the canonical encoding of [`RowRef`], so
//! each replica may compress other rows. A compressed row looks like this:
//!
//! ```text
//! 00 01 | length of the value | the canonical encoding, with a zstd frame as the value
//! ```
//!
//! Its key and its numbers can be read without the value, which the index and the sweep never need.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io;
use std::ops::AddAssign;

use prost::encoding::{decode_varint, encode_varint};
use zstd::bulk::{Compressor, Decompressor};

use crate::model::RowRef;
use bellwether_base::error::invalid;

/// The first format of log entries whose readers can all open a database with compressed rows.
const FIRST_ENTRY_FORMAT: u32 = 6;
/// No canonical encoding begins like this, because a row without a previous revision has no previous sub-number.
const MARK: [u8; 2] = [0, 1];
/// Shorter values share their pages, and have too few repetitions to pay for the time.
const MIN_VALUE_BYTES: usize = if cfg!(test) { 128 } else { 1024 };
/// Limits the allocation that a corrupt length could cause. Longer values are stored as they are.
const MAX_VALUE_BYTES: usize = 256 * 1024 * 1024;
/// A row is compressed only if that saves at least 1/`MIN_SAVING_DIVISOR` of its value, because each read pays for it.
const MIN_SAVING_DIVISOR: usize = 8;
/// The fastest level that also encodes single bytes by their frequency.
const ZSTD_LEVEL: i32 = 1;

thread_local! {
    /// Making one takes a third as long as using it. It keeps nothing from one row for the next.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Whether a cluster that has applied an entry in this format can no longer roll back to a version without compression.
pub(crate) fn is_allowed(entry_format: u32) -> bool {
    entry_format >= FIRST_ENTRY_FORMAT
}

/// The size of some rows of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RowBytes {
    /// Their canonical encodings, which are the same on all replicas.
    pub canonical: u64,
    /// The part of `canonical` that compression saves.
    pub saved: u64,
}

impl AddAssign for RowBytes {
    fn add_assign(&mut self, more: Self) {
        self.canonical += more.canonical;
        self.saved += more.saved;
    }
}

/// A row as it is stored in the database.
#[derive(Clone, Copy)]
pub(crate) struct StoredRow<'a> {
    stored: &'a [u8],
    /// The part of `stored` that has the layout of the canonical encoding.
    body: &'a [u8],
    row: RowRef<'a>,
    /// The length of the value, if `row` has it compressed.
    expanded_len: Option<usize>,
}

impl<'a> StoredRow<'a> {
    pub(crate) fn decode(stored: &'a [u8]) -> io::Result<Self> {
        let Some(mut body) = stored.strip_prefix(&MARK) else {
            return Ok(Self { stored, body: stored, row: RowRef::decode(stored)?, expanded_len: None });
        };
        let len = decode_varint(&mut body).ok().and_then(|len| usize::try_from(len).ok());
        let len = len.filter(|len| *len <= MAX_VALUE_BYTES).ok_or_else(corrupt)?;
        Ok(Self { stored, body, row: RowRef::decode(body)?, expanded_len: Some(len) })
    }

    /// The row with an empty value. Decompresses nothing.
    pub(crate) fn without_value(&self) -> RowRef<'a> {
        RowRef { value: &[], ..self.row }
    }

    pub(crate) fn value_len(&self) -> usize {
        self.expanded_len.unwrap_or(self.row.value.len())
    }

    pub(crate) fn bytes(&self) -> RowBytes {
        let canonical = (self.head().len() + self.value_len()) as u64;
        RowBytes { canonical, saved: canonical.saturating_sub(self.stored.len() as u64) }
    }

    /// The canonical encoding.
    pub(crate) fn expand(&self) -> io::Result<Cow<'a, [u8]>> {
        let Some(len) = self.expanded_len else { return Ok(Cow::Borrowed(self.stored)) };
        let head = self.head();
        let mut encoded = vec![0; head.len() + len];
        encoded[..head.len()].copy_from_slice(head);
        let value = &mut encoded[head.len()..];
        match DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress_to_buffer(self.row.value, value)) {
            Ok(written) if written == len => Ok(Cow::Owned(encoded)),
            _ => Err(corrupt()),
        }
    }

    /// Passes the whole row to `read`.
    pub(crate) fn read<T>(&self, read: impl FnOnce(RowRef<'_>) -> T) -> io::Result<T> {
        match self.expanded_len {
            None => Ok(read(self.row)),
            Some(_) => Ok(read(RowRef::decode(&self.expand()?)?)),
        }
    }

    /// The canonical encoding up to the value.
    fn head(&self) -> &'a [u8] {
        &self.body[..self.body.len() - self.row.value.len()]
    }
}

/// Compresses rows, one after the other.
#[derive(Default)]
pub(super) struct RowCompressor {
    /// Made for the first large value, because most transactions have none.
    zstd: Option<Compressor<'static>>,
    frame: Vec<u8>,
    compressed: Vec<u8>,
}

impl RowCompressor {
    /// The form in which the database keeps `row`. That is `row` itself, unless compression saves enough space.
    pub(super) fn compress<'a>(&'a mut self, row: &'a [u8]) -> io::Result<&'a [u8]> {
        if row.len() < MIN_VALUE_BYTES {
            return Ok(row);
        }
        let decoded = StoredRow::decode(row)?;
        let value = decoded.row.value;
        if decoded.expanded_len.is_some() || !(MIN_VALUE_BYTES..=MAX_VALUE_BYTES).contains(&value.len()) {
            return Ok(row);
        }

        let zstd = match &mut self.zstd {
            Some(zstd) => zstd,
            none => none.insert(Compressor::new(ZSTD_LEVEL)?),
        };
        self.frame.clear();
        self.frame.reserve(zstd::zstd_safe::compress_bound(value.len()));
        zstd.compress_to_buffer(value, &mut self.frame)?;
        if self.frame.len() > value.len() - value.len() / MIN_SAVING_DIVISOR {
            return Ok(row);
        }

        self.compressed.clear();
        self.compressed.extend_from_slice(&MARK);
        encode_varint(value.len() as u64, &mut self.compressed);
        self.compressed.extend_from_slice(decoded.head());
        self.compressed.extend_from_slice(&self.frame);
        assert!(self.compressed.len() < row.len(), "the mark and the length cost less than is saved");
        Ok(&self.compressed)
    }
}

fn corrupt() -> io::Error {
    invalid("a compressed row of the database cannot be decoded")
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;

    fn encode(value: &[u8]) -> Vec<u8> {
        let mut encoded = Vec::new();
        let author = Some(crate::Author::User("alice"));
        RowRef { previous: None, key: b"k", create_revision: 2, version: 1, lease: 0, value, author }
            .encode(&mut encoded);
        encoded
    }

    fn compress(row: &[u8]) -> Vec<u8> {
        RowCompressor::default().compress(row).expect("a row").to_vec()
    }

    #[test]
    fn small_and_incompressible_values_are_left_alone() {
        let mut noise = vec![0; 10_000];
        SmallRng::seed_from_u64(1).fill_bytes(&mut noise);
        for row in [encode(&noise), encode(&[7; MIN_VALUE_BYTES - 1])] {
            assert_eq!(compress(&row), row);
        }
        assert!(compress(&encode(&[7; MIN_VALUE_BYTES])).len() < MIN_VALUE_BYTES / 2);
    }

    #[test]
    fn a_compressed_row_never_passes_for_a_canonical_one() {
        assert!(RowRef::decode(&compress(&encode(&[7; 10_000]))).is_err());
    }

    proptest! {
        #[test]
        fn a_row_expands_to_its_canonical_encoding(part in vec(any::<u8>(), 0..200), times in 1..20usize) {
            let value = part.repeat(times);
            let (row, stored) = (encode(&value), compress(&encode(&value)));
            prop_assert_eq!(&compress(&stored), &stored);

            let decoded = StoredRow::decode(&stored).expect("a row");
            prop_assert_eq!(&decoded.expand().expect("intact")[..], &row[..]);
            prop_assert_eq!(decoded.read(|row| row.value.to_vec()).expect("intact"), value);
            let (canonical, saved) = (row.len() as u64, (row.len() - stored.len()) as u64);
            prop_assert_eq!(decoded.bytes(), RowBytes { canonical, saved });
        }

        /// The checksums of the pages find such corruption first, but a salvage also reads pages that have failed them.
        #[test]
        fn a_corrupt_row_is_refused_or_has_the_length_that_it_names(place: usize, flip in 1..=255u8) {
            let mut stored = compress(&encode(&b"a value, ".repeat(50)));
            let place = place % stored.len();
            stored[place] ^= flip;
            if let Ok(row) = StoredRow::decode(&stored) && let Ok(expanded) = row.expand() {
                prop_assert_eq!(expanded.len() as u64, row.bytes().canonical);
            }
        }
    }
}
