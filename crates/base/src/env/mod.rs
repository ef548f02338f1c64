//! The outside world behind replaceable interfaces: network, disk, wall clock, memory, threads and randomness.
//!
//! A node is a restartable async function of its configuration and a [`World`], and touches nothing else.
//! [`World::real`] builds the real world, and `tests/sim` builds simulated ones. Monotonic time is
//! `tokio::time` everywhere, which a simulation controls directly.

pub mod blocks;
pub mod clock;
pub mod dial;
pub mod disk;
pub(crate) mod dns;
pub mod failing_disk;
#[cfg(any(test, feature = "testing"))]
pub mod fake_disk;
pub mod fenced_disk;
mod file_lock;
pub mod from_files;
pub mod guard;
pub mod jumping_clock;
pub mod jwt;
pub mod lines;
pub mod log_queue;
pub mod net;
pub mod open_files;
pub mod overlay;
pub mod panics;
pub mod planted;
pub mod platform;
pub mod process;
pub mod random;
pub mod scratch;
pub mod secret;
pub mod security;
pub mod supervisor;
pub mod target;
#[cfg(test)]
mod tests;
pub mod threads;
pub mod timer;
pub mod tls;
pub mod workers;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use clock::Clock;
pub use disk::{Disk, File};
pub use file_lock::FileLock;
pub use jwt::Jwt;
pub use net::Net;
pub use secret::Secret;
pub use security::Security;
pub use threads::Threads;
pub use timer::Timer;
pub use tls::Tls;
pub use workers::{Worker, Workers};

/// The environment of a node: everything outside the process that it may use.
#[derive(Clone)]
pub struct World {
    pub net: Arc<dyn Net>,
    /// The root is the data directory.
    pub disk: Arc<dyn Disk>,
    /// The data directory of a stopped etcd, whose data this node takes over. It is only read.
    pub etcd: Option<Arc<dyn Disk>>,
    pub clock: Arc<dyn Clock>,
    /// The bytes of memory that the node may use now, if that is known.
    pub usable_memory: fn() -> Option<u64>,
    pub workers: Workers,
    pub threads: Threads,
    pub security: Security,
}

/// The data directory of an etcd, if `data_dir` is directly in it. Some of its files may be missing.
pub fn etcd_around(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    // DATA_DIR itself may be a link to another disk.
    let data_dir = std::path::absolute(data_dir)?;
    let Some(around) = data_dir.parent() else { return Ok(None) };
    // Any other error is returned, because the node must not bootstrap an empty cluster beside etcd's data.
    for part in ["member/snap", "member/wal"] {
        match around.join(part).symlink_metadata() {
            Ok(_) => return Ok(Some(around.to_owned())),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(error) => return Err(disk::cannot("look into", around)(error)),
        }
    }
    Ok(None)
}

impl World {
    /// Real sockets, the system's clock, real threads ([`Threads::start`] decides how many), and real files
    /// below `data_dir`. The directory is created if it is missing, and locked against a second process.
    pub fn real(data_dir: &Path, serving_threads: Option<usize>) -> io::Result<Self> {
        Ok(Self {
            net: Arc::new(dns::ResolvingNet::default()),
            disk: Arc::new(disk::RealDisk::open(data_dir)?),
            etcd: None,
            clock: Arc::new(clock::SystemClock),
            usable_memory: process::usable_memory,
            workers: Workers::Threads,
            threads: Threads::start(serving_threads)?,
            security: Security::default(),
        })
    }

    /// Adds the data of an etcd, if `data_dir` is directly in etcd's data directory. Fails if etcd still runs there.
    pub fn beside_etcd(self, data_dir: &Path) -> io::Result<Self> {
        let Some(around) = etcd_around(data_dir)? else { return Ok(self) };
        let etcd = overlay::OverlayDisk::of_etcd(&around, data_dir)?;
        Ok(Self { etcd: Some(Arc::new(etcd)), ..self })
    }

    /// Adds the credentials with which this node and the other members authenticate each other.
    pub fn secured(self, security: Security) -> Self {
        let net = Arc::new(security::SecureNet { net: self.net, security: security.clone() });
        Self { net, security, ..self }
    }
}

impl Security {
    /// The real network with this security, for a process without a data directory.
    pub fn real_net(self) -> Arc<dyn Net> {
        Arc::new(security::SecureNet { net: Arc::new(dns::ResolvingNet::default()), security: self })
    }
}
