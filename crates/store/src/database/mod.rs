//! The file `state.redb`: its [`tables`], the [`compression`] of its rows, and the verification of its [`pages`].
//!
//! The file always holds the state after exactly one log entry, which its [`meta`] record names. No page is used before
//! it is verified: [`check`] compares all checksums at a boot, and [`verified_file`] verifies each later read, or
//! [`pages`] does if a whole table is read. `Database` and its read-only `View` are in [`tables`].

pub(crate) mod all_rows;
mod backend;
mod bulk_load;
pub(crate) mod check;
pub(crate) mod compression;
pub(crate) mod free_pages;
mod meta;
pub(crate) mod pages;
mod row_cache;
mod sweep_progress;
pub(crate) mod tables;
pub(crate) mod tombstones;
mod verified_file;

pub(crate) use all_rows::AllRows;
pub(crate) use backend::CorruptionFlag;
pub(crate) use bulk_load::{BulkLoader, Part};
pub(crate) use compression::{RowBytes, StoredRow};
pub(crate) use meta::Meta;
pub(crate) use pages::{PAGE_BYTES, Pages, ReadAhead, Visit};
pub(crate) use sweep_progress::Sweep;
pub(crate) use tables::{Database, ResponsesRange, RowsRange, RowsWriter, View, Writer, redb_error};
pub(crate) use verified_file::{VerifiedFile, bytes_of};

pub(crate) const STATE_FILE: &str = "state.redb";
/// A database that is being made. The file is renamed to [`STATE_FILE`] once it is complete and on
/// disk. If it exists at startup, it is left over from a crash and is removed.
pub(crate) const NEW_STATE_FILE: &str = "state.redb.new";
