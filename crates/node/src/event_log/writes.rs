//! Logs for each write which members have it. A few writes get a line each, many writes share one
//! line.
//!
//! A writer only leaves a short description here, and only if this log level is on. One task turns the descriptions
//! into log lines, a few times a second at most.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::list;
use bellwether_base::proto::log::{Command, Delete, Increment, Put, command};
use bellwether_base::types::{LogId, Revision};
use bellwether_raft::Consensus;
use bellwether_store::{Deleted, Incremented, PutDone, Reply};

/// The log target of these lines, at level debug.
pub const TARGET: &str = "bellwether::writes";

/// Up to this many writes get a line each. Of more writes, only the number is logged.
const MAX_DETAILED_WRITES: usize = 3;
/// Pause between two rounds of log lines.
const LOG_INTERVAL: Duration = Duration::from_millis(400);
/// A write is logged when all members have it, or after this time.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Characters of a key or a value that are shown.
const EXCERPT_CHARS: usize = 60;

/// Writes that are not logged yet.
#[derive(Default)]
struct PendingWrites {
    writes: usize,
    /// One description for each write, as long as there are few writes.
    descriptions: Vec<String>,
    last: LogId,
    revision: Revision,
}

/// Shared by the writers and the task that logs the lines.
#[derive(Clone, Default)]
pub(crate) struct WriteLog(Arc<(Mutex<PendingWrites>, Notify)>);

/// The descriptions of the commands of one batch, in their order. Only commands that change something are
/// logged.
pub(crate) struct Descriptions(Vec<String>);

impl WriteLog {
    /// Describes the commands before they are proposed. `None`: this log level is off.
    pub(crate) fn descriptions(&self, commands: &[Command]) -> Option<Descriptions> {
        if !tracing::enabled!(target: TARGET, tracing::Level::DEBUG) {
            return None;
        }
        let few = commands.len() + self.0.0.lock().descriptions.len() <= MAX_DETAILED_WRITES;
        Some(Descriptions(if few { commands.iter().map(describe).collect() } else { Vec::new() }))
    }

    /// Records that the commands are committed at `at`.
    pub(crate) fn note(&self, descriptions: Descriptions, at: LogId, replies: &[Reply]) {
        let changes = || replies.iter().enumerate().filter_map(|(i, reply)| Some((i, changed(reply)?)));
        let Some((_, revision)) = changes().last() else { return };
        let (pending, notify) = &*self.0;
        let mut pending = pending.lock();
        let mut descriptions = descriptions.0;
        pending
            .descriptions
            .extend(changes().filter_map(|(i, _)| descriptions.get_mut(i).map(std::mem::take)));
        pending.writes += changes().count();
        (pending.last, pending.revision) = (at, revision);
        drop(pending);
        notify.notify_one();
    }

    /// Runs until the engine stops.
    pub(crate) async fn run(self, consensus: Consensus) {
        let (pending, notify) = &*self.0;
        loop {
            notify.notified().await;
            let last = pending.lock().last;
            let until = Instant::now() + REPLICATION_TIMEOUT;
            let others = consensus.view().members.len();
            while consensus.holders(last.index).len() < others && Instant::now() < until {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            let PendingWrites { writes, descriptions, revision, .. } = std::mem::take(&mut *pending.lock());
            let replication = describe_replication(&consensus, last);
            let lines = match descriptions.len() == writes {
                true => {
                    descriptions.into_iter().map(|text| format!("{text}: replicated {replication}")).collect()
                }
                false => vec![format!("Replicated {writes} writes {replication}")],
            };
            for line in lines {
                tracing::debug!(target: TARGET, term = last.term, revision, "{line}");
            }
            tokio::time::sleep(LOG_INTERVAL).await;
        }
    }
}

/// Names the members that have the entry on disk, and those that do not.
fn describe_replication(consensus: &Consensus, at: LogId) -> String {
    let view = consensus.view();
    let others = view.members.iter().filter(|member| member.id != consensus.me());
    let holders = consensus.holders(at.index);
    let (have, lack): (Vec<_>, Vec<_>) =
        others.map(|member| &member.name).partition(|name| holders.contains(name));
    match (have.is_empty(), lack.is_empty()) {
        (false, true) => format!("to {}", list(&have)),
        (false, false) => format!("to {}, not yet to {}", list(&have), list(&lack)),
        (true, true) => "to no other node, because there is none".to_owned(),
        // This node no longer leads, so it does not learn which members have the entry.
        (true, false) => "to a majority".to_owned(),
    }
}

/// The revision that the command created, if it changed something.
fn changed(reply: &Reply) -> Option<Revision> {
    match reply {
        Reply::Put(PutDone { revision, .. }) | Reply::Incremented(Incremented { revision, .. }) => {
            Some(*revision)
        }
        Reply::Deleted(Deleted { revision, deleted, .. }) => (*deleted > 0).then_some(*revision),
        Reply::Txn { revision, replies, .. } => {
            replies.iter().any(|reply| changed(reply).is_some()).then_some(*revision)
        }
        _ => None,
    }
}

fn describe(command: &Command) -> String {
    match &command.op {
        Some(command::Op::Put(Put { key, value, .. })) => {
            format!("SET {} = {}", excerpt(key), excerpt(value))
        }
        Some(command::Op::Delete(Delete { key, range_end, .. })) if range_end.is_empty() => {
            format!("DELETE {}", excerpt(key))
        }
        Some(command::Op::Delete(Delete { key, .. })) => format!("DELETE keys from {} on", excerpt(key)),
        Some(command::Op::Increment(Increment { key, by })) => format!("ADD {by} to {}", excerpt(key)),
        Some(command::Op::Txn(_)) => "A transaction".to_owned(),
        _ => String::new(),
    }
}

/// The beginning of a key or a value, as text.
fn excerpt(bytes: &[u8]) -> String {
    let beginning = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * EXCERPT_CHARS)]);
    let mut shown: String = beginning.chars().take(EXCERPT_CHARS).collect();
    if shown.len() < bytes.len() {
        shown.push_str("...");
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, value: &str) -> Command {
        let put = Put {
            key: key.as_bytes().to_vec().into(),
            value: value.as_bytes().to_vec().into(),
            ..Put::default()
        };
        Command::from(command::Op::Put(put))
    }

    #[test]
    fn a_write_reads_as_in_the_chapter() {
        assert_eq!(describe(&put("name", "\"Alice\"")), "SET name = \"Alice\"");
        let long = describe(&put("k", &"é".repeat(100_000)));
        assert_eq!(long, format!("SET k = {}...", "é".repeat(EXCERPT_CHARS)));
    }

    #[test]
    fn many_writes_are_only_counted_and_what_changed_nothing_is_not() {
        let write_log = WriteLog::default();
        let reply =
            |revision| Reply::Put(PutDone { revision, create_revision: 1, version: 1, previous: None });
        let nothing = Reply::Deleted(Deleted { revision: 9, deleted: 0, previous: Vec::new() });
        write_log.note(
            Descriptions(vec!["a".to_owned(), "b".to_owned()]),
            LogId { term: 1, index: 5 },
            &[reply(2), nothing],
        );
        let pending = write_log.0.0.lock();
        assert_eq!((pending.writes, pending.descriptions.clone()), (1, vec!["a".to_owned()]));
        drop(pending);
        let many: Vec<Reply> = (3..103).map(reply).collect();
        write_log.note(Descriptions(Vec::new()), LogId { term: 1, index: 6 }, &many);
        let pending = write_log.0.0.lock();
        assert_eq!((pending.writes, pending.descriptions.len(), pending.revision), (101, 1, 102));
    }
}
