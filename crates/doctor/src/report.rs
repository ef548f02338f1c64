//! The output of the rules. These types are also the JSON of `/v1/diagnosis` and of `bellwether doctor`.

use schemars::JsonSchema;
use serde::Serialize;

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The worst comes first.
    pub findings: Vec<Finding>,
    /// The number of voters that may still fail without a loss of the quorum. `null` if no member has told.
    pub failures_tolerated: Option<usize>,
    /// Fault tolerance, latency and the last backup, in words.
    pub summary: String,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Finding {
    pub severity: Severity,
    pub cause: Cause,
    /// The nodes at fault. Empty if the finding is about the whole cluster.
    pub nodes: Vec<String>,
    /// The cause in one sentence.
    pub title: String,
    pub evidence: String,
    pub advice: String,
    /// The next command for a POSIX shell. It changes no key and no member.
    pub command: String,
}

/// A serious finding hurts clients or fault tolerance now, or is about to. A warning needs attention, and a note
/// only explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Note,
    Warning,
    Serious,
}

// Findings of equal severity are listed in this order, in which a cause comes before its possible effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    HungDisk,
    NoQuorum,
    StateDiffers,
    MemberDown,
    DiskSpace,
    Memory,
    Certificate,
    HeavyClient,
    CpuStarved,
    CutLink,
    SlowDisk,
    SlowLink,
    Lag,
    Elections,
    Settings,
    Versions,
    Backup,
    NotReady,
    SlowRequests,
    NotExamined,
    DamagedDisk,
}
