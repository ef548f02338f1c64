//! Faults of a data directory that happen without its node's knowledge: flipped bits, failed reads, deletion, and
//! copies that are put back or started elsewhere.
//!
//! A node may exit because of them, and its supervisor then restarts it. If it exits repeatedly, an operator moves
//! the directory aside, as the node's message advises. A member's corrupt database must never need that.

use bellwether_base::env::Disk;
use bellwether_base::env::fake_disk::FakeDisk;
use bellwether_base::proto::data::{Identity, Peers};
use prost::Message;
use rand::RngExt;
use rand::rngs::SmallRng;

const DATABASE_FILE: &str = "state.redb";
/// The header of `identity` and `peers`.
const HEADER_BYTES: usize = 20;
/// The flips of one fault in the database. Most of its bytes are in pages that are no longer in use.
const DATABASE_FLIPS: usize = 8;
/// The share of the database's digits that [`Files::Values`] changes.
const DIGITS_FLIPPED: f64 = 0.02;
/// The bytes at the end of a segment that are never corrupted. No node can tell a corrupt last frame from a torn
/// one.
const SPARED_LOG_BYTES: usize = 1024;
/// The number of exits of a node after which the operator acts.
const EXITS_UNTIL_OPERATOR: u32 = 5;

/// The files that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    Database,
    /// Only the digits of keys and values in the database, which stay digits. No parser detects such a change.
    Values,
    /// The checkpoint of the index.
    Index,
    /// Any file of the log.
    Log,
    /// `identity`, `peers` or `addresses`.
    Small,
}

impl Files {
    /// One of these files that exists and has contents.
    fn pick(self, disk: &FakeDisk, rng: &mut SmallRng) -> Option<(String, Vec<u8>)> {
        let paths: Vec<String> = match self {
            Self::Database | Self::Values => vec![DATABASE_FILE.to_owned()],
            Self::Index => vec!["state.index".to_owned()],
            Self::Log => disk.list("log").ok()?.iter().map(|name| format!("log/{name}")).collect(),
            Self::Small => ["identity", "peers", "addresses"].map(str::to_owned).to_vec(),
        };
        let found = paths.into_iter().filter_map(|path| Some((path.clone(), disk.contents(&path)?)));
        let mut found: Vec<_> = found.filter(|(_, bytes)| !bytes.is_empty()).collect();
        (!found.is_empty()).then(|| found.swap_remove(rng.random_range(0..found.len())))
    }

    /// Flips bits. Returns false if there is nothing to flip.
    pub fn rot(self, disk: &FakeDisk, rng: &mut SmallRng) -> bool {
        let Some((path, bytes)) = self.pick(disk, rng) else { return false };
        let written: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        let end = match written.last() {
            Some(last) if self == Self::Log => last.saturating_sub(SPARED_LOG_BYTES),
            _ => bytes.len(),
        };
        let places: Vec<usize> = match self {
            _ if end == 0 => Vec::new(),
            Self::Values => written
                .into_iter()
                .filter(|at| bytes[*at].is_ascii_digit() && rng.random_bool(DIGITS_FLIPPED))
                .collect(),
            Self::Database => {
                (0..DATABASE_FLIPS).map(|_| written[rng.random_range(0..written.len())]).collect()
            }
            Self::Index | Self::Log | Self::Small => vec![rng.random_range(0..end)],
        };

        for at in &places {
            let mask = if self == Self::Values { 1 } else { 1 << rng.random_range(0..8) };
            disk.flip(&path, *at as u64, mask).expect("the file is there");
        }
        !places.is_empty()
    }

    /// Makes the next read of one file fail. Returns false if the files are missing.
    pub fn fail_read(self, disk: &FakeDisk, rng: &mut SmallRng) -> bool {
        self.pick(disk, rng).is_some_and(|(path, _)| disk.fail_next_read(&path).is_ok())
    }

    pub fn disk_fault(self) -> DiskFault {
        match self {
            Self::Database | Self::Values | Self::Index => DiskFault::Database,
            Self::Log | Self::Small => DiskFault::Directory,
        }
    }
}

/// The worst fault that a directory has suffered, in ascending order of severity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    #[default]
    None,
    Database,
    Directory,
    RolledBack,
}

impl DiskFault {
    /// Whether a node on such a directory may end with this message.
    pub fn explains(self, why: &str) -> bool {
        match self {
            Self::None => false,
            Self::Database => lacks_healthy_member(why),
            Self::Directory => !why.contains("this directory is a copy"),
            Self::RolledBack => true,
        }
    }

    /// Whether the operator moves the directory aside, after its node has exited this many times, most recently with
    /// this message.
    pub fn needs_operator(self, exits: u32, why: &str) -> bool {
        self >= Self::Directory && exits >= EXITS_UNTIL_OPERATOR && !lacks_healthy_member(why)
    }
}

fn lacks_healthy_member(why: &str) -> bool {
    why.contains("no member has sent an intact database")
}

/// The condition under which a copy of a directory is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyCondition {
    /// Only if all other nodes know of a later boot. Then any majority can tell that it is a copy.
    AllSawLaterBoot,
    /// The plan itself ensures that some member can detect the copy.
    Always,
}

fn read<M: Message + Default>(disk: &FakeDisk, path: &str) -> Option<M> {
    M::decode(disk.contents(path)?.get(HEADER_BYTES..)?).ok()
}

/// The member whose directory this is, once it has a cluster.
pub fn member_of(disk: &FakeDisk) -> Option<u64> {
    read::<Identity>(disk, "identity")?.cluster.filter(|cluster| cluster.begun).map(|cluster| cluster.member)
}

/// Whether the node on `disk` knows of a later boot of the member from whose directory `copy` was made.
pub fn knows_later_boot(disk: &FakeDisk, copy: &FakeDisk) -> bool {
    let Some((identity, peers)) = read::<Identity>(copy, "identity").zip(read::<Peers>(disk, "peers")) else {
        return false;
    };
    let member = member_of(copy);
    peers.runs.iter().any(|run| Some(run.member) == member && run.starts > identity.starts)
}
