//! How recent the stored backups from this node are, in a file so that a restart does not forget it.
//!
//! A node knows only what it has sent, but the receiver's disk may be full. So our own saver gets a [`Receipt`] with
//! each response, and returns it once it could restore that state. Other clients cannot do that, and their downloads
//! count when they end.
//!
//! The times are only advisory. So the file is not synced, and a missing or corrupt one means that no backup is known.

use std::fmt::{self, Display, Formatter};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_base::env::{Disk, World};

/// For each [`BackupKind`], milliseconds since the Unix epoch, as eight bytes in little-endian order.
const FILE: &str = "last-backup";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupKind {
    Full,
    Changes,
}

/// Says that a response has every write up to a time on this node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub kind: BackupKind,
    pub time_ms: u64,
}

impl BackupKind {
    const ALL: [Self; 2] = [Self::Full, Self::Changes];

    fn name(self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::Changes => "changes",
        }
    }

    fn offset(self) -> u64 {
        8 * self as u64
    }
}

impl Receipt {
    pub fn parse(text: &str) -> Option<Self> {
        let (name, time_ms) = text.split_once('-')?;
        let kind = BackupKind::ALL.into_iter().find(|kind| kind.name() == name)?;
        Some(Self { kind, time_ms: time_ms.parse().ok()? })
    }
}

impl Display for Receipt {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.kind.name(), self.time_ms)
    }
}

#[derive(Clone, Copy)]
struct Stored {
    time_ms: u64,
    noted_at: Instant,
}

pub(crate) struct LastBackup {
    stored: Mutex<[Option<Stored>; 2]>,
    /// For each kind, whether its time is being written. A hanging disk must not collect a write for each receipt.
    is_writing: Arc<[AtomicBool; 2]>,
}

impl LastBackup {
    pub(crate) fn load(disk: &dyn Disk) -> Self {
        let stored = BackupKind::ALL.map(|kind| {
            let mut bytes = [0; 8];
            disk.open(FILE, false).and_then(|file| file.read_at(kind.offset(), &mut bytes)).ok()?;
            let time_ms = u64::from_le_bytes(bytes);
            (time_ms > 0).then(|| Stored { time_ms, noted_at: Instant::now() })
        });
        Self { stored: Mutex::new(stored), is_writing: Arc::default() }
    }

    /// The age of the newest stored state of this kind. It keeps growing even if the wall clock goes back.
    pub(crate) fn age(&self, kind: BackupKind, world: &World) -> Option<Duration> {
        let Stored { time_ms, noted_at } = self.stored.lock()[kind as usize]?;
        Some(Duration::from_millis(world.clock.now_ms().saturating_sub(time_ms)).max(noted_at.elapsed()))
    }

    /// Does not wait for the disk, because a backup must also finish on a disk that no longer writes.
    pub(crate) fn note(&self, Receipt { kind, time_ms }: Receipt, world: &World) {
        let now_ms = world.clock.now_ms();
        let time_ms = time_ms.min(now_ms);
        {
            // A slow saver must not hide a faster one. A time in the future is from a clock that has gone back since.
            let known = &mut self.stored.lock()[kind as usize];
            if known.is_some_and(|known| (time_ms..=now_ms).contains(&known.time_ms)) {
                return;
            }
            *known = Some(Stored { time_ms, noted_at: Instant::now() });
        }

        if self.is_writing[kind as usize].swap(true, Ordering::AcqRel) {
            return;
        }
        let (workers, disk) = (world.workers.clone(), Arc::clone(&world.disk));
        let is_writing = Arc::clone(&self.is_writing);
        let write = move || -> io::Result<()> {
            disk.open(FILE, true)?.write_at(kind.offset(), &time_ms.to_le_bytes())
        };
        tokio::spawn(async move {
            if let Err(error) = workers.run("last-backup", write).await.flatten() {
                tracing::warn!(%error, "cannot record the time of the backup; a restart will forget it");
            }
            is_writing[kind as usize].store(false, Ordering::Release);
        });
    }
}
