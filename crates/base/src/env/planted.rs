//! Bugs that the simulation plants, one at a time, to prove that its checks notice them.
//!
//! Each bug is one line at the place where a programmer could make the mistake, behind [`is_planted`]. Any further code
//! of a bug is in the module `planted` of its crate.
//! The planted bug belongs to the thread, like the seed in `random`. In a build without the feature
//! `testing`, [`is_planted`] is always `false`, and the compiler removes the bug.

use clap::ValueEnum;

/// The mistakes that can be planted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Bug {
    /// The node promises a vote without writing it to the disk.
    VoteNotSaved,
    /// The log reports syncs that it does not do.
    LogNotSynced,
    /// Entries that another leader has replaced stay in the log.
    TailNotTruncated,
    /// The directory is not synced after one of its files was renamed.
    DirectoryNotSynced,
    /// The database reports that it is one entry older than it is.
    AppliedTwice,
    /// A snapshot lacks the last change.
    SnapshotLacksTheLast,
    /// A leader returns a read index without checking that it still leads.
    ReadIndexWithoutRound,
    /// A leader uses its applied index as the read index, instead of its commit index.
    ReadIndexIsApplied,
    /// A leader counts the member that asks for a read index as a whole quorum.
    AskerIsEnough,
    /// A leader trusts its own clock that no other node leads yet.
    StaleLease,
    /// A read joins a confirmation round that began before the read.
    ReadJoinsEarlierRound,
    /// A restarted node serves its data before it has reached its earlier state again.
    LocalReadBeforeRecovery,
    /// Every write is acknowledged when only the leader has it.
    AcknowledgedBeforeCommit,
    /// A forwarded write is sent again if its response is late.
    ForwardedTwice,
    /// The condition of a write is checked when the write arrives, not when it is applied.
    ConditionJudgedEarly,
    /// The permissions of a user are checked when the write arrives, not when it is applied.
    RightsJudgedEarly,
    /// A node that has lost its disk returns as the same member.
    WipedComesBackAsItself,
    /// A leader without a quorum continues to act as the leader.
    LeaderNeverSilent,
    /// A leader that checks whether it still leads counts a learner's response as a vote.
    LearnerCounted,
    /// A leader counts the member that asks for a read index, although this member no longer has a vote.
    RemovedMemberCounted,
    /// A member is removed without checking that enough of the others answer.
    RemovedBlindly,
    /// A member writes an entry that members with an older version cannot read.
    OlderVersionsForgotten,
    /// A candidate does not wait for a vote as long as a slow disk needs to save it.
    VotesGivenUpEarly,
    /// A node applies entries that its own log does not have on disk yet.
    ShownBeforeDurable,
    /// A node refuses a leader that joined while the node was down.
    LaterLeaderRefused,
    /// A new node refuses the leader after a restart, because its log does not name any member yet.
    NewNodeNeverFilled,
    /// A member accepts any boot with a higher boot count, whichever boot it descends from.
    HigherCountPasses,
    /// A directory does not remember that it was refused as a copy.
    RefusalForgotten,
    /// A node registers its boot without asking first whether any member would refuse it.
    StartNotChecked,
    /// The database's pages are not verified after a boot.
    PagesNotVerified,
    /// Pages that nobody reads are never verified.
    NeverScrubbed,
    /// A node continues after it has found its database corrupt.
    DamageIgnored,
    /// A node does not notice that its directory was deleted.
    DirectoryNotWatched,
    /// A renewal is acknowledged, but leaves the deadline of its lease as it is.
    RenewalIgnored,
    /// A contender takes the lock when the one directly before it is gone, although others are still there.
    WaiterJumpsTheQueue,
    /// A node names the leader of an election without asking whether its own store is up to date.
    ElectionReadLocally,
    /// A write is carried out again although its idempotency key is known.
    RepetitionExecuted,
    /// A transaction evaluates only its first comparison.
    OnlyFirstComparison,
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

/// Plants a bug in every node of this thread. It replaces the previous bug. Only simulations call this
/// function.
#[cfg(any(test, feature = "testing"))]
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

/// Whether the nodes of this thread have this bug.
#[cfg(any(test, feature = "testing"))]
pub fn is_planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Always false: this build has no planted bugs.
#[cfg(not(any(test, feature = "testing")))]
#[inline(always)]
pub const fn is_planted(_: Bug) -> bool {
    false
}
