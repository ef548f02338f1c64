//! Compares the checksums of all pages before the database is used, and changes nothing.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use redb::{DatabaseError, ReadableDatabase, StorageError};

use super::database::{STATE_FILE, builder, invalid, read_meta, redb_error};
use super::meta::Meta;
use bellwether_base::env::File;
use bellwether_base::env::scratch::Scratch;

/// The size of redb's page cache during the check, in bytes. Each page is needed only once, so the
/// cache is small enough to fit into the CPU cache.
const CACHE_BYTES: usize = 128 * 1024;
/// The progress that redb's repair reports once all checksums have matched.
const CHECKSUMS_VERIFIED_PROGRESS: f64 = 0.6;
/// The number of bytes that are read from the file at a time.
const WINDOW_BYTES: u64 = 64 * 1024;
/// The number of windows in memory. The pages below one branch of the tree are usually in this many
/// windows.
const WINDOWS: usize = 32;

/// Checks the database, and returns its meta record.
pub(super) fn read(file: &Arc<dyn File>) -> io::Result<Meta> {
    // redb would initialize an empty file as a new database. But the file gets its name only once it is complete,
    // so an empty one is corrupt.
    if file.len()? == 0 {
        return Err(corrupt("it is empty"));
    }

    // redb writes to a file when it opens it. `Scratch` keeps those writes away from the real file.
    verify_checksums(Arc::new(Scratch::over(file.clone())?))?;

    let scratch = Windowed::new(Arc::new(Scratch::over(file.clone())?));
    let db = builder(CACHE_BYTES).create_with_backend(scratch).map_err(redb_error)?;
    read_meta(&db.begin_read().map_err(redb_error)?)
}

/// Reads the whole database and compares the checksum of every page. Without this check redb would
/// open a database with a flipped bit, and the node would serve the wrong value.
///
/// redb's own repair reads everything twice. The second time, it finds out which pages are in use.
/// Each of our commits already records that ([`super::database::Database::write`]), so the repair is
/// stopped after the first time.
fn verify_checksums(file: Arc<dyn File>) -> io::Result<()> {
    let intact = Arc::new(AtomicBool::new(false));
    let mut builder = builder(CACHE_BYTES);
    builder.set_check_integrity_on_open(true);
    builder.set_repair_callback({
        let intact = intact.clone();
        move |repair| {
            if repair.progress() > 0.0 {
                intact.store(repair.progress() >= CHECKSUMS_VERIFIED_PROGRESS, Ordering::Relaxed);
                repair.abort();
            }
        }
    });

    match builder.create_with_backend(Windowed::new(file)) {
        Ok(_) => Ok(()),
        Err(DatabaseError::RepairAborted) if intact.load(Ordering::Relaxed) => Ok(()),
        // redb could go back to the previous commit, but the log may no longer have the entries
        // since then.
        Err(DatabaseError::RepairAborted) => Err(corrupt("a checksum does not match")),
        Err(DatabaseError::Storage(StorageError::Corrupted(why))) if why.starts_with("Primary") => {
            Err(corrupt("a checksum does not match"))
        }
        Err(DatabaseError::Storage(StorageError::Io(error))) => match error.kind() {
            io::ErrorKind::UnexpectedEof => Err(corrupt("it has been cut short")),
            io::ErrorKind::InvalidData => Err(corrupt(&error.to_string())),
            _ => Err(error),
        },
        Err(error) => Err(corrupt(&error.to_string())),
    }
}

fn corrupt(why: &str) -> io::Error {
    invalid(format!("DATA_DIR/{STATE_FILE} is corrupt: {why}"))
}

/// A read-ahead cache for the check, during which redb reads the file page by page and almost sequentially.
#[derive(Debug)]
struct Windowed {
    file: Arc<dyn File>,
    /// The windows in memory, oldest first.
    windows: Mutex<VecDeque<Window>>,
}

#[derive(Debug)]
struct Window {
    number: u64,
    bytes: Vec<u8>,
}

impl Windowed {
    fn new(file: Arc<dyn File>) -> Self {
        Self { file, windows: Mutex::default() }
    }

    fn read_window(&self, windows: &mut VecDeque<Window>, number: u64) -> io::Result<()> {
        let oldest = if windows.len() < WINDOWS { None } else { windows.pop_front() };
        let mut bytes = oldest.map(|window| window.bytes).unwrap_or_default();
        let offset = number * WINDOW_BYTES;
        let length = self.file.len()?.saturating_sub(offset).min(WINDOW_BYTES);
        bytes.resize(length as usize, 0);
        self.file.read_at(offset, &mut bytes)?;
        windows.push_back(Window { number, bytes });
        Ok(())
    }
}

impl redb::StorageBackend for Windowed {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (number, start) = (offset / WINDOW_BYTES, (offset % WINDOW_BYTES) as usize);
        let mut windows = self.windows.lock();
        if !windows.iter().any(|window| window.number == number) {
            // A read error is ignored here, because the bad bytes may belong to no page. If the
            // window cannot be read, only the page is read, below.
            let _ = self.read_window(&mut windows, number);
        }
        let window = windows.iter().find(|window| window.number == number);
        match window.and_then(|window| window.bytes.get(start..start + out.len())) {
            Some(bytes) => out.copy_from_slice(bytes),
            // The page continues in the next window, or its window could not be read.
            None => self.file.read_at(offset, out)?,
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.windows.lock().clear();
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.windows.lock().clear();
        self.file.write_at(offset, data)
    }
}

#[cfg(test)]
mod tests {
    use redb::StorageBackend;

    use super::*;
    use bellwether_base::env::Disk;
    use bellwether_base::env::fake_disk::FakeDisk;

    #[test]
    fn windows_show_what_the_file_holds() {
        let file = FakeDisk::new().open("file", true).expect("a file");
        let length = WINDOW_BYTES as usize * (WINDOWS + 3) + 100;
        let mut bytes: Vec<u8> = (0..length).map(|at| (at * 31 / 7) as u8).collect();
        file.write_at(0, &bytes).expect("written");
        let windowed = Windowed::new(file);
        let shows = |bytes: &[u8]| {
            for at in (0..length - 4096).step_by(4096 - 5).chain([length - 4096]) {
                let mut page = vec![0; 4096];
                windowed.read(at as u64, &mut page).expect("read");
                assert!(page == bytes[at..at + 4096], "at {at}");
            }
        };
        shows(&bytes);
        windowed.write(length as u64 - 50, &[7; 50]).expect("written");
        bytes[length - 50..].fill(7);
        shows(&bytes);
        assert!(windowed.read(length as u64 - 1, &mut [0; 2]).is_err(), "past its end");
    }
}
