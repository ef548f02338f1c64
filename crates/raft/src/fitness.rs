//! Whether this node should lead. `election` acts on it, and the answers to the leader report it
//! (`network/server.rs`).

use super::Consensus;
use super::election::Fitness;
use super::network::disk_progress::BROKEN_AFTER;

impl Consensus {
    /// Notes whether this node's state differs from the other nodes' state. Such a node asks for no votes,
    /// accepts no leadership and sends no snapshots. Its log is correct, so it still votes and acknowledges.
    pub fn set_state_differs(&self, state_differs: bool) {
        self.inner.pool.restrictions().set_state_differs(state_differs);
    }

    /// Notes whether this node's disk has too little room. Then another node should lead, if possible.
    pub fn set_disk_low(&self, disk_low: bool) {
        self.inner.pool.restrictions().set_disk_low(disk_low);
    }

    /// Notes whether this node's disk leaves a write unfinished for too long. Such a node accepts no leadership.
    /// If it is the `only` one, another node should lead.
    pub fn set_disk_stalled(&self, stalled: bool, only: bool) {
        self.inner.pool.restrictions().set_disk_stalled(stalled, only);
    }

    /// Whether this node's disk has finished no write for so long that its leader does not count on it.
    pub fn is_disk_broken(&self) -> bool {
        self.inner.log.stalled_for() >= BROKEN_AFTER
    }

    /// Whether this node should lead.
    pub fn fitness(&self) -> Fitness {
        let restrictions = self.inner.pool.restrictions();
        if restrictions.state_differs() {
            Fitness::StateDiffers
        } else if restrictions.is_only_disk_stalled() {
            Fitness::DiskStalled
        } else if restrictions.loses_large_packets() {
            Fitness::LosesLargePackets
        } else if restrictions.is_disk_low() {
            Fitness::DiskLow
        } else {
            Fitness::Able
        }
    }
}
