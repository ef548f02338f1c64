//! Compares the checksums of all pages before the database is used, and changes nothing.

use std::io;
use std::sync::Arc;

use redb::{DatabaseError, ReadableDatabase, StorageError};

use super::meta::Meta;
use super::tables::{builder, read_meta, redb_error};
use super::{STATE_FILE, free_pages, pages};
use bellwether_base::env::File;
use bellwether_base::env::scratch::Scratch;
use bellwether_base::error::invalid;

/// The size of redb's page cache while it reads the meta record, in bytes.
const CACHE_BYTES: usize = 128 * 1024;
const CUT_SHORT: &str = "it has been cut short";

/// Checks the database, and returns its meta record. redb alone would open a database with a flipped bit, and the node
/// would serve the wrong value.
pub(crate) fn read(file: &Arc<dyn File>) -> io::Result<Meta> {
    // redb would initialize an empty file as a new database. But the file gets its name only once it is complete,
    // so an empty one is corrupt.
    if file.len()? == 0 {
        return Err(corrupt("it is empty"));
    }
    // redb could go back to the previous commit instead, but the log may no longer have the entries since then.
    pages::verify_all(&**file).map_err(describe)?;
    // The pages of the previous commit are not free yet, and redb would panic if they were gone.
    let file_bytes = file.len()?;
    if free_pages::needed_bytes(&**file).is_ok_and(|needed| needed > file_bytes) {
        return Err(corrupt(CUT_SHORT));
    }

    let scratch = Unchanged(Scratch::over(file.clone())?);
    let db = builder(CACHE_BYTES).create_with_backend(scratch).map_err(|error| match error {
        DatabaseError::Storage(StorageError::Io(error)) => describe(error),
        error => corrupt(&error.to_string()),
    })?;
    read_meta(&db.begin_read().map_err(redb_error)?)
}

fn describe(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => corrupt(CUT_SHORT),
        io::ErrorKind::InvalidData => corrupt(&error.to_string()),
        _ => error,
    }
}

fn corrupt(why: &str) -> io::Error {
    invalid(format!("DATA_DIR/{STATE_FILE} is corrupt: {why}"))
}

/// redb writes to a file when it opens it. This keeps those writes away from the real file.
#[derive(Debug)]
struct Unchanged(Scratch);

impl redb::StorageBackend for Unchanged {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read_at(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, data)
    }
}
