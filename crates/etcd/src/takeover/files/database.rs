//! Reads the small buckets of etcd's database. The store reads the keys, as those of a backup.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bellwether_bolt::{ReadAt, Reader};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::incomplete;
use bellwether_base::env::{Disk, File};
use bellwether_base::types::LogIndex;

const PATH: &str = "member/snap/db";
/// The interval between two progress lines in the log. A database of some gigabytes takes a minute.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The file of the database; clones share it. Reports in the log how much of it was read.
#[derive(Clone)]
pub(crate) struct DatabaseFile {
    file: Arc<dyn File>,
    read: Arc<Mutex<Progress>>,
}

struct Progress {
    bytes: u64,
    logged_at: Instant,
}

impl DatabaseFile {
    fn open(disk: &dyn Disk) -> io::Result<Self> {
        let read = Progress { bytes: 0, logged_at: Instant::now() };
        Ok(Self { file: disk.open(PATH, false)?, read: Arc::new(Mutex::new(read)) })
    }
}

impl ReadAt for DatabaseFile {
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out)?;
        let mut read = self.read.lock();
        read.bytes += out.len() as u64;
        if read.logged_at.elapsed() > PROGRESS_INTERVAL {
            read.logged_at = Instant::now();
            let read_mib = read.bytes >> 20;
            let total_mib = self.file.len()? >> 20;
            tracing::info!("Reading etcd's data: {read_mib} of {total_mib} MiB");
        }
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        self.file.len()
    }
}

pub(crate) struct EtcdDatabase(Reader<DatabaseFile>);

impl EtcdDatabase {
    pub(crate) fn open(disk: &dyn Disk) -> io::Result<Self> {
        let database = DatabaseFile::open(disk).and_then(Reader::open);
        database.map(Self).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => incomplete(format_args!("etcd's database {PATH} is missing")),
            io::ErrorKind::InvalidData => {
                incomplete(format_args!("etcd's database {PATH} is corrupt: {error}"))
            }
            _ => error,
        })
    }

    pub(crate) fn file(&self) -> &DatabaseFile {
        self.0.file()
    }

    /// All items of a bucket. The bucket must be small.
    pub(crate) fn items(&self, bucket: &str) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut items = BTreeMap::new();
        self.0.for_each(bucket, &mut |key, value| {
            items.insert(key.to_vec(), value.to_vec());
            Ok(())
        })?;
        Ok(items)
    }

    /// The last entry that the database has. In versions before 3.5, some entries after it may be in the database,
    /// too. Applying those again has no effect.
    pub(crate) fn applied(&self) -> io::Result<LogIndex> {
        let index = self.items("meta")?.remove(b"consistent_index".as_slice());
        Ok(index.and_then(|index| index.try_into().ok()).map_or(0, u64::from_be_bytes))
    }
}
