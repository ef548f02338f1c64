//! Disks that hang, are slow, or fill up.

use super::transfer::transfer_advice_or;
use super::{describe_stalls, grade, grade_stalls, is_explained};
use crate::cluster::{Cluster, measured};
use crate::facts::Facts;
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// A leader steps down after one second without a finished write, so twice that is more than a transient stall.
const HUNG_MS: u64 = 2000;
/// An fsync of the database may have hundreds of megabytes to write.
const DATABASE_HUNG_MS: u64 = 8000;
/// The file has a few hundred bytes. A member that has waited for longer than this begins to count as silent.
const MEMBERS_FILE_HUNG_MS: u64 = 1000;
/// A node needs a few new files at a time: a log segment, a snapshot, the next version of a small file.
const FREE_INODES: [u64; 2] = [50, 8];
/// An SSD needs about a millisecond, and a hard disk 10 to 30.
const FSYNC_MS: [f64; 2] = [50.0, 250.0];
/// The room above the reserve that a node should have at least. A large store needs half its size.
const MIN_ROOM_BYTES: u64 = 256 << 20;
/// The used part of the quota that gets a warning.
const QUOTA_SHARE: f64 = 0.8;

pub(crate) fn hangs(facts: &Facts) -> bool {
    facts.fsync_stalled_ms >= HUNG_MS
}

/// Whether a member that has started or moved gets no answer, because this node cannot persist that change.
pub(crate) fn is_members_file_stalled(facts: &Facts) -> bool {
    facts.members_file_stalled_ms >= MEMBERS_FILE_HUNG_MS
}

pub(crate) fn hung(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let (what, ms, effect) = if hangs(facts) {
            ("An fsync", facts.fsync_stalled_ms, "")
        } else if is_members_file_stalled(facts) {
            let effect = ", so this node cannot answer that member";
            ("The fsync of a member's start or address", facts.members_file_stalled_ms, effect)
        } else if facts.table_stalled_ms >= DATABASE_HUNG_MS {
            ("A write or fsync of its database", facts.table_stalled_ms, ", so new writes pile up in memory")
        } else {
            return None;
        };
        let evidence = format!("{what} has been waiting for {}{effect}.", words::time(ms as f64));
        Some(Finding {
            severity: Severity::Serious,
            cause: Cause::HungDisk,
            nodes: vec![facts.node_id.clone()],
            title: format!("The disk of {} hangs.", facts.node_id),
            evidence,
            advice: format!("On the machine of {}, look for I/O errors in the kernel's log.", facts.node_id),
            command: "sudo dmesg | tail -n 30".to_owned(),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// A disk that is fast most of the time, so that its median shows nothing.
pub(crate) fn stalling(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let severity = grade_stalls(facts.fsync_stalls)?;
        let verb = if severity == Severity::Note { "has stalled in the last minutes" } else { "stalls" };
        (!is_explained(findings, node, &[Cause::HungDisk, Cause::SlowDisk])).then_some(Finding {
            severity,
            cause: Cause::SlowDisk,
            nodes: vec![node.clone()],
            title: format!("The disk of {node} {verb}."),
            evidence: format!("An fsync stalled {}.", describe_stalls(facts.fsync_stalls?)),
            advice: format!(
                "On the machine of {node}, look for bursts of I/O by other programs, or an IOPS limit."
            ),
            command: "vmstat 1 10".to_owned(),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub(crate) fn slow(cluster: &Cluster<'_>) -> Option<Finding> {
    let fsync_ms = |facts: &Facts| {
        // A thread that gets no CPU also notices late that its fsync is over.
        measured(facts.fsync).filter(|ms| *ms >= FSYNC_MS[0] + facts.core_delay_ms && !hangs(facts))
    };
    let slow: Vec<_> =
        cluster.nodes.iter().filter_map(|facts| Some((&facts.node_id, fsync_ms(facts)?))).collect();
    let severity = slow.iter().filter_map(|(_, ms)| grade(*ms, FSYNC_MS)).max()?;
    let nodes: Vec<String> = slow.iter().map(|(node, _)| (*node).clone()).collect();
    let times: Vec<String> =
        slow.iter().map(|(node, ms)| format!("{} on {node}", words::time(*ms))).collect();

    let advice = "Give DATA_DIR a faster disk, or one that no other program writes to.";
    let (advice, command) = transfer_advice_or(cluster, &nodes, advice, "status --watch");
    let fsync = format!("An fsync takes {}.", words::list(&times));
    Some(Finding {
        severity,
        cause: Cause::SlowDisk,
        title: match &nodes[..] {
            [node] => format!("The disk of {node} is slow."),
            _ => format!("The disks of {} are slow.", words::list(&nodes)),
        },
        nodes,
        evidence: words::sentences([cluster.describe_symptoms(), Some(fsync)]),
        advice,
        command,
    })
}

/// The most space that the database of a snapshot takes: no more than the node's files now, and no more than its rows
/// in half-empty pages. A single node gets no snapshots.
fn snapshot_bytes(facts: &Facts) -> u64 {
    /// The id of a row, and its place in a page.
    const ROW_BYTES: u64 = 16;
    let ids = facts.keys.saturating_add(facts.old_versions).saturating_mul(ROW_BYTES);
    let in_pages = facts.store_bytes.saturating_mul(2).saturating_add(ids);
    if facts.members.len() > 1 { in_pages.min(facts.disk_bytes.unwrap_or(0)) } else { 0 }
}

pub(crate) fn space(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let stored = facts.store_bytes;
        let snapshot = snapshot_bytes(facts);
        let wanted = facts.min_free_bytes.saturating_add(MIN_ROOM_BYTES.max(stored / 2).max(snapshot));
        let is_near = |quota: &u64| facts.lacks_room || stored as f64 >= *quota as f64 * QUOTA_SHARE;

        // A full disk is reported first. If neither the disk nor the quota is nearly full, `?` ends the rule.
        let (evidence, advice) = match facts.free_disk_bytes.filter(|free| *free < wanted) {
            Some(free) => {
                let risk = (free.saturating_sub(facts.min_free_bytes) < snapshot).then(|| {
                    let size = words::size(snapshot);
                    format!("That may be too little to catch up or repair itself, which takes up to {size} for a snapshot.")
                });
                let (free, reserve) = (words::size(free), words::size(facts.min_free_bytes));
                let state = format!("Its disk has {free} free, and BELLWETHER_MIN_FREE_BYTES is {reserve}.");
                let share = format!("The keys and their history take {}.", words::size(stored));
                (words::sentences([Some(state), Some(share), risk]), "Remove other files, enlarge the disk")
            }
            None => {
                let stored = words::size(stored);
                let quota = words::size(facts.quota_bytes.filter(is_near)?);
                (
                    format!("It stores {stored}, and BELLWETHER_QUOTA_BACKEND_BYTES is {quota}."),
                    "Raise the quota",
                )
            }
        };
        let (severity, title) = match facts.lacks_room {
            true => (Severity::Serious, format!("{node} has no room for more data.")),
            false => (Severity::Warning, format!("{node} is running out of space.")),
        };

        let history = (facts.old_versions > 0).then(|| {
            let keys = words::count(facts.keys, "key");
            let versions = words::count(facts.old_versions, "old version");
            format!("It has {keys}, and a history of {versions}.")
        });
        let is_set = |name: &&str| facts.settings.get(*name).is_some_and(|value| value != "unset");
        let retention =
            ["HISTORY_AGE_MS", "HISTORY_REVISIONS"].into_iter().find(is_set).filter(|_| history.is_some());
        let retention =
            retention.map(|name| format!("Because BELLWETHER_{name} is set, it is not compacted early."));
        Some(Finding {
            severity,
            cause: Cause::DiskSpace,
            nodes: vec![node.clone()],
            title,
            evidence: words::sentences([Some(evidence), history, retention]),
            advice: format!(
                "{advice}, or see what the history and each prefix take. `{}` frees the history, including deleted keys.",
                cluster.command("compact")
            ),
            command: cluster.command("du"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub(crate) fn inodes(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let [few, none] = FREE_INODES;
        let free = facts.free_inodes.filter(|free| *free < few)?;
        Some(Finding {
            severity: if free < none { Severity::Serious } else { Severity::Warning },
            cause: Cause::DiskSpace,
            nodes: vec![node.clone()],
            title: format!("The disk of {node} is running out of inodes."),
            evidence: format!(
                "It has {free} left, and the node stops when it cannot create its next log segment."
            ),
            advice: format!(
                "On the machine of {node}, delete unused files outside of DATA_DIR on that file system."
            ),
            command: "df -i".to_owned(),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

pub(crate) fn audit_log(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let error = facts.audit_error.as_ref()?;
        let lost = match facts.audit_records_lost {
            0 => "Records wait in memory, and are dropped when that is full.".to_owned(),
            lost => format!("It has dropped {} since its start.", words::count(lost, "record")),
        };
        Some(Finding {
            severity: Severity::Serious,
            cause: Cause::AuditLog,
            nodes: vec![node.clone()],
            title: format!("{node} cannot write its audit log."),
            evidence: format!("Writing to BELLWETHER_AUDIT_LOG_FILE fails: {error}. {lost}"),
            advice: format!(
                "On the machine of {node}, free space on that disk, or repair the path or the pipe."
            ),
            command: "df -h".to_owned(),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// A node repairs its database automatically, so nothing else would reveal that its disk has corrupted data.
pub(crate) fn repaired(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| Finding {
        severity: Severity::Warning,
        cause: Cause::DamagedDisk,
        nodes: vec![facts.node_id.clone()],
        title: format!("{} has repaired a corrupt database.", facts.node_id),
        evidence: "Its data directory has the file state.redb.damaged.".to_owned(),
        advice: format!("{}.", bellwether_base::advice::AFTER_REPAIR),
        command: "dmesg --level=err,warn".to_owned(),
    };
    cluster.nodes.iter().filter(|facts| facts.has_repaired_table).map(finding).collect()
}
