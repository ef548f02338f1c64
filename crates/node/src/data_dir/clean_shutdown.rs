//! A marker file that says that the last boot ended in a clean shutdown: the database has everything that the
//! node ever showed to clients.
//!
//! If a node finds the marker at boot, it can serve local reads at once. Without the marker,
//! after a crash, the node must first learn from a leader what had been applied.

use std::io;

use bellwether_base::env::Disk;

/// The file is empty. Only its existence counts.
const FILE: &str = "AT_REST";

/// Returns whether the last boot left the marker, and removes it. The removal is on disk before this boot serves
/// anything newer.
pub(crate) fn take(disk: &dyn Disk) -> io::Result<bool> {
    if !disk.list("")?.iter().any(|name| name == FILE) {
        return Ok(false);
    }
    disk.remove(FILE)?;
    disk.sync_dir("")?;
    Ok(true)
}

/// Leaves the marker. Call this only when no client is served any more and the database has everything
/// that is applied.
pub(crate) fn leave(disk: &dyn Disk) -> io::Result<()> {
    disk.open(FILE, true)?.sync()?;
    disk.sync_dir("")
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::SmallRng;

    use super::*;
    use bellwether_base::env::fake_disk::FakeDisk;

    /// A removed marker must not come back after a power failure: this boot may have served data that the database
    /// lacks.
    #[test]
    fn a_removed_marker_stays_removed_after_a_power_failure() {
        for seed in 0..20 {
            let disk = FakeDisk::new();
            assert!(!take(&disk).expect("reads"));
            leave(&disk).expect("left");
            disk.crash(&mut SmallRng::seed_from_u64(seed));
            assert!(take(&disk).expect("taken"), "seed {seed}: it was left durably");
            disk.crash(&mut SmallRng::seed_from_u64(seed));
            assert!(!take(&disk).expect("reads"), "seed {seed}: it came back");
        }
    }
}
