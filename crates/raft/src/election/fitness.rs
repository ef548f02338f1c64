//! Answers one question: should this node lead?
//!
//! The node reports each [`Condition`] that makes it a bad leader, and the worst one is its [`Fitness`]. A node that
//! is not `Fit` declines a transfer, campaigns only as a last resort, and transfers leadership if another voter is
//! in better condition. It still votes and acknowledges entries, because its log is correct.

/// A condition that makes a node a bad leader. The variants are ordered from worst to mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Its state differs from the other nodes' state, so it would spread wrong data in its snapshots.
    StateDiffers,
    /// It refuses clients because of a conflict with another cluster.
    Held,
    /// Its disk is stalled while another voter's disk works. It would answer no writes.
    OnlyDiskStalled,
    /// Its large packets do not reach a majority. It would commit no large entry.
    LosesLargePackets,
    /// Its disk is nearly full. It would refuse writes for which other nodes have room.
    DiskLow,
    /// Its disk leaves a write unfinished, so it cannot store a vote.
    DiskStalled,
    /// It is about to stop.
    Stopping,
}

const WORST_FIRST: [Condition; 7] = [
    Condition::StateDiffers,
    Condition::Held,
    Condition::OnlyDiskStalled,
    Condition::LosesLargePackets,
    Condition::DiskLow,
    Condition::DiskStalled,
    Condition::Stopping,
];

/// The conditions that hold.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Conditions([bool; WORST_FIRST.len()]);

impl Conditions {
    pub(super) fn set(&mut self, condition: Condition, holds: bool) {
        self.0[condition as usize] = holds;
    }

    pub(crate) fn holds(self, condition: Condition) -> bool {
        self.0[condition as usize]
    }

    pub(super) fn fitness(self) -> Fitness {
        WORST_FIRST.into_iter().find(|condition| self.holds(*condition)).map_or(Fitness::Fit, Fitness::Unfit)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fitness {
    Fit,
    Unfit(Condition),
}

impl Fitness {
    /// The silence, in leases, after which even an unfit node asks for votes.
    pub(super) fn leases_before_campaign(self) -> Option<u32> {
        match self {
            Fitness::Fit => None,
            // As the leader it serves nobody, and only gives its log to another node.
            Fitness::Unfit(Condition::StateDiffers) => Some(20),
            // That is enough time for the other nodes to hold an election.
            Fitness::Unfit(_) => Some(4),
        }
    }

    /// The reason why another voter is better, if this leader must transfer leadership immediately.
    pub(super) fn reason_to_transfer(self) -> Option<&'static str> {
        match self {
            Fitness::Unfit(Condition::Held) => Some("which serves clients"),
            Fitness::Unfit(Condition::OnlyDiskStalled) => Some("whose disk answers"),
            Fitness::Unfit(Condition::LosesLargePackets) => Some("whose large packets arrive"),
            Fitness::Unfit(Condition::DiskLow) => Some("whose disk has more room"),
            // The node transfers leadership by itself, after it has responded to the writes in flight.
            Fitness::Unfit(Condition::StateDiffers | Condition::Stopping) => None,
            // If all disks are stalled, no other voter is better.
            Fitness::Unfit(Condition::DiskStalled) | Fitness::Fit => None,
        }
    }
}
