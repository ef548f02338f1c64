//! Logs for each write which members have it. A few writes get a line each, many writes share one
//! line.
//!
//! A writer only leaves a short text here, and only if this log level is on. One task turns the
//! texts into log lines, a few times a second at most.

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
const FEW: usize = 3;
/// Pause between two rounds of log lines.
const PAUSE: Duration = Duration::from_millis(400);
/// A write is logged when all members have it, or after this time.
const SPREAD: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(5);
/// Characters of a key or a value that are shown.
const SHOWN: usize = 60;

/// Writes that are not logged yet.
#[derive(Default)]
struct Untold {
    writes: usize,
    /// One text for each write, as long as there are few writes.
    texts: Vec<String>,
    last: LogId,
    revision: Revision,
}

/// Shared by the writers and the task that logs the lines.
#[derive(Clone, Default)]
pub struct WriteLog(Arc<(Mutex<Untold>, Notify)>);

/// The texts for the commands of one batch, in their order. Only commands that change something are
/// logged.
pub struct Texts(Vec<String>);

impl WriteLog {
    /// Makes the texts before the commands are proposed. `None`: this log level is off.
    pub fn texts(&self, commands: &[Command]) -> Option<Texts> {
        if !tracing::enabled!(target: TARGET, tracing::Level::DEBUG) {
            return None;
        }
        let few = commands.len() + self.0.0.lock().texts.len() <= FEW;
        Some(Texts(if few { commands.iter().map(text).collect() } else { Vec::new() }))
    }

    /// Records that the commands are committed at `at`.
    pub fn note(&self, texts: Texts, at: LogId, replies: &[Reply]) {
        let changes = || replies.iter().enumerate().filter_map(|(i, reply)| Some((i, changed(reply)?)));
        let Some((_, revision)) = changes().last() else { return };
        let (untold, news) = &*self.0;
        let mut untold = untold.lock();
        let mut texts = texts.0;
        untold.texts.extend(changes().filter_map(|(i, _)| texts.get_mut(i).map(std::mem::take)));
        untold.writes += changes().count();
        (untold.last, untold.revision) = (at, revision);
        drop(untold);
        news.notify_one();
    }

    /// Runs until the engine stops.
    pub async fn tell(self, consensus: Consensus) {
        let (untold, news) = &*self.0;
        loop {
            news.notified().await;
            let last = untold.lock().last;
            let until = Instant::now() + SPREAD;
            let others = consensus.view().members.len();
            while consensus.holders(last.index).len() < others && Instant::now() < until {
                tokio::time::sleep(POLL).await;
            }
            let Untold { writes, texts, revision, .. } = std::mem::take(&mut *untold.lock());
            let how_far = how_far(&consensus, last);
            let lines = match texts.len() == writes {
                true => texts.into_iter().map(|text| format!("{text}: replicated {how_far}")).collect(),
                false => vec![format!("Replicated {writes} writes {how_far}")],
            };
            for line in lines {
                tracing::debug!(target: TARGET, term = last.term, revision, "{line}");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Names the members that have the entry on disk, and those that do not.
fn how_far(consensus: &Consensus, at: LogId) -> String {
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

fn text(command: &Command) -> String {
    match &command.op {
        Some(command::Op::Put(Put { key, value, .. })) => format!("SET {} = {}", shown(key), shown(value)),
        Some(command::Op::Delete(Delete { key, range_end, .. })) if range_end.is_empty() => {
            format!("DELETE {}", shown(key))
        }
        Some(command::Op::Delete(Delete { key, .. })) => format!("DELETE keys from {} on", shown(key)),
        Some(command::Op::Increment(Increment { key, by })) => format!("ADD {by} to {}", shown(key)),
        Some(command::Op::Txn(_)) => "A transaction".to_owned(),
        _ => String::new(),
    }
}

/// The beginning of a key or a value, as text.
fn shown(bytes: &[u8]) -> String {
    let beginning = String::from_utf8_lossy(&bytes[..bytes.len().min(4 * SHOWN)]);
    let mut shown: String = beginning.chars().take(SHOWN).collect();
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
        assert_eq!(text(&put("name", "\"Alice\"")), "SET name = \"Alice\"");
        let long = text(&put("k", &"é".repeat(100_000)));
        assert_eq!(long, format!("SET k = {}...", "é".repeat(SHOWN)));
    }

    #[test]
    fn many_writes_are_only_counted_and_what_changed_nothing_is_not() {
        let story = WriteLog::default();
        let reply =
            |revision| Reply::Put(PutDone { revision, create_revision: 1, version: 1, previous: None });
        let nothing = Reply::Deleted(Deleted { revision: 9, deleted: 0, previous: Vec::new() });
        story.note(
            Texts(vec!["a".to_owned(), "b".to_owned()]),
            LogId { term: 1, index: 5 },
            &[reply(2), nothing],
        );
        let untold = story.0.0.lock();
        assert_eq!((untold.writes, untold.texts.clone()), (1, vec!["a".to_owned()]));
        drop(untold);
        let many: Vec<Reply> = (3..103).map(reply).collect();
        story.note(Texts(Vec::new()), LogId { term: 1, index: 6 }, &many);
        let untold = story.0.0.lock();
        assert_eq!((untold.writes, untold.texts.len(), untold.revision), (101, 1, 102));
    }
}
