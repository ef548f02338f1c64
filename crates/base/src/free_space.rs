//! The thresholds of free disk space, in the order in which a disk that fills up reaches them.
//!
//! A node gives up optional work first, and then growth. Deletions and the commits that release their space come last,
//! because they are the way out. A rebuild and a sweep have no fixed threshold: their need depends on their rows.

const MIB: u64 = 1 << 20;

/// Below this, no checkpoint of the index is begun.
pub const CHECKPOINT_BYTES: u64 = 256 * MIB;
/// Below this many reserves, the node gives space back, before it has to refuse writes.
pub const TIGHT_RESERVES: u64 = 2;
/// The default reserve. Below it, writes that grow the data are refused.
pub const RESERVE_BYTES: u64 = 64 * MIB;
/// The space that a member keeps for its log and for the sweep. Below it, applying waits for the sweep, and the sweep
/// for older views.
pub const SWEEP_BYTES: u64 = 32 * MIB;
/// Below this, the pages in the database's cache matter while a snapshot is received.
pub const SNAPSHOT_TIGHT_BYTES: u64 = 32 * MIB;
/// Below this, deletions get only a small allowance, because other members may have some MiB less than the leader.
pub const DELETION_FLOOR_BYTES: u64 = 16 * MIB;
/// A step of a repack and the commit after it need less than this.
pub const REPACK_BYTES: u64 = 4 * MIB;
/// Even the smallest deletions leave room for a commit, and for the small segment with which the log continues on a full disk.
pub const DELETION_BYTES: u64 = COMMIT_BYTES + MIB;
/// A snapshot leaves this much, for the database's own pages and for what the log writes meanwhile.
pub const SNAPSHOT_SPARE_BYTES: u64 = 2 * MIB;
/// A commit that changes no row needs less than this.
pub const COMMIT_BYTES: u64 = 2 * MIB;
