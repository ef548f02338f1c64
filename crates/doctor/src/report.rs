//! The output of the rules. These types are also the JSON of `/v1/diagnosis` and of `bellwether doctor`.

use schemars::JsonSchema;
use serde::Serialize;

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The overall health of the cluster.
    pub verdict: Verdict,
    /// The verdict in one sentence: the title of the first finding, unless that is only a note.
    pub headline: String,
    /// The problems that were found, worst first.
    pub findings: Vec<Finding>,
    /// The number of voters that may still fail without a loss of the quorum. `null` if no member has reported.
    pub failures_tolerated: Option<usize>,
    /// Fault tolerance, latency and the last backup, in words.
    pub summary: String,
}

/// A cluster is degraded if it has a warning or a serious finding, and unavailable if it also refuses writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Healthy,
    Degraded,
    Unavailable,
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Finding {
    /// How urgent the finding is.
    pub severity: Severity,
    /// The kind of problem, as a name for programs.
    pub cause: Cause,
    /// The nodes at fault. Empty if the finding is about the whole cluster.
    pub nodes: Vec<String>,
    /// The cause in one sentence.
    pub title: String,
    /// The measurements that show the problem.
    pub evidence: String,
    /// What to do about the problem.
    pub advice: String,
    /// The next command for a POSIX shell. It changes no key and no member without asking first.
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
    Conflict,
    HungDisk,
    Alarm,
    WrongSecret,
    LargePackets,
    NoQuorum,
    StateDiffers,
    MemberDown,
    Refilling,
    Restarts,
    DiskSpace,
    Memory,
    Certificate,
    BackgroundWork,
    Connections,
    HeavyClient,
    CpuStarved,
    PacketLoss,
    CutLink,
    SlowDisk,
    SlowLink,
    Lag,
    Elections,
    AuditLog,
    Clock,
    Settings,
    Versions,
    Backup,
    NotReady,
    WritesFail,
    RequestsFail,
    SlowRequests,
    NotExamined,
    DamagedDisk,
    Endpoint,
    Logins,
    ClientErrors,
    FollowerWrites,
    KubernetesApi,
    DelayedStop,
    IgnoredRestore,
}
