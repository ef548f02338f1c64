//! Compares keys with those of the cluster, and writes the difference.
//!
//! Each batch of keys is read first. The keys that differ wait in a [`Release`], or are written at once if the import is
//! too large for that. A transaction writes its keys if nobody has changed them since they were read. Otherwise nothing
//! is written, and they are read again: a key with another revision is a conflict and stays as it is, and the others are
//! retried. They are also read again if no response arrives, and keys that have the desired value by then count as
//! written.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use bellwether_client::{
    Client, Compare, Error, Is, KeyValue, Op, OpReply, ReadOptions, Txn, Value, WriteOptions,
};
use futures::future::try_join_all;
use indicatif::ProgressBar;
use serde_json::json;
use serde_json::value::RawValue;

use super::batches::{batches, size_in_txn};
use super::quotes::AddedQuotes;
use super::release::Release;
use super::undo::UndoRecord;
use crate::cli::ui::output;
use crate::cli::ui::preview::Preview;
use crate::cli::{Exit, Failure};
use bellwether_base::limits::MAX_TXN_OPS;
use bellwether_formats::{Entry, Kinds};

/// How often a batch is retried after a transient error. Each attempt waits for a new leader by itself.
const RETRIES: u32 = 3;
/// Objects are compared to this depth, because each level parses all those below it again.
const MAX_DEPTH: usize = 64;

/// The current and the desired state of a key.
pub(crate) struct Change {
    pub key: String,
    pub before: Option<KeyValue>,
    /// `None` removes the key.
    pub after: Option<Value>,
}

impl Change {
    fn is_applied(&self, now: Option<&KeyValue>) -> bool {
        now.map(|now| now.value.as_bytes()) == self.after.as_ref().map(Value::as_bytes)
    }

    fn revision(&self) -> Option<u64> {
        self.before.as_ref().map(|before| before.revision)
    }

    fn condition(&self) -> Compare {
        match self.revision() {
            Some(revision) => Compare::revision(&self.key, Is::Equal, revision),
            None => Compare::missing(&self.key),
        }
    }

    fn operation(&self) -> Op {
        match &self.after {
            Some(value) => Op::put(&self.key, value.clone()),
            None => Op::delete(&self.key),
        }
    }

    /// The bytes that count for the limit of a release.
    pub(super) fn bytes(&self) -> usize {
        let values = self.before.iter().map(|before| &before.value).chain(&self.after);
        self.key.len() + values.map(|value| value.as_bytes().len()).sum::<usize>()
    }

    fn show(&self, preview: &mut Preview) -> Result<(), Failure> {
        let before = self.before.as_ref().map(|before| &before.value);
        match &self.after {
            Some(after) => preview.add_values(&self.key, before.map(Value::as_bytes), Some(after.as_bytes())),
            None => preview.add_deletion(&self.key, before.expect("a deleted key exists").as_bytes()),
        }
    }
}

/// The numbers of keys by what happened to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub added: u64,
    pub changed: u64,
    pub removed: u64,
    pub unchanged: u64,
    pub conflicts: u64,
    /// The changed keys that had a time to live.
    pub lost_ttls: u64,
    /// The keys of the file that are left out, because they were meant to end with a lease.
    pub ephemeral: u64,
    /// The keys that are not removed, because they have a lease.
    pub spared: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, other: Tally) {
        self.added += other.added;
        self.changed += other.changed;
        self.removed += other.removed;
        self.unchanged += other.unchanged;
        self.conflicts += other.conflicts;
        self.lost_ttls += other.lost_ttls;
        self.ephemeral += other.ephemeral;
        self.spared += other.spared;
    }

    pub(crate) fn to_json(self) -> serde_json::Value {
        let Self { added, changed, removed, unchanged, conflicts, .. } = self;
        json!({"added": added, "changed": changed, "removed": removed, "unchanged": unchanged, "conflicts": conflicts})
    }

    fn count(&mut self, change: &Change) {
        match (&change.before, &change.after) {
            (None, _) => self.added += 1,
            (Some(before), Some(_)) => {
                self.changed += 1;
                self.lost_ttls += u64::from(before.lease.is_some());
            }
            (Some(_), None) => self.removed += 1,
        }
    }
}

impl Display for Tally {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { added, changed, removed, unchanged, conflicts, .. } = self;
        write!(f, "{added} added, {changed} changed, {removed} removed, {unchanged} unchanged")?;
        if *conflicts > 0 { write!(f, ", {conflicts} conflicts") } else { Ok(()) }
    }
}

/// Whether the key looks like a queue entry of one of our locks or elections, whose name ends with the id of a lease.
/// Older exports have such keys, without their leases.
fn looks_like_queue_entry(key: &str) -> bool {
    /// An id of 64 random bits is hardly ever shorter.
    const ID_DIGITS: std::ops::RangeInclusive<usize> = 12..=16;
    let Some((queue, id)) = key.rsplit_once('/') else { return false };
    let is_id =
        ID_DIGITS.contains(&id.len()) && id.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    is_id && (queue.starts_with("locks/") || queue.starts_with("elections/"))
}

/// A file that only overrides some settings would keep the others if they were keys.
fn lost_fields(before: &[u8], after: &[u8], depth: usize) -> Vec<String> {
    let [old, new] = [before, after]
        .map(|json| serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).unwrap_or_default());
    let mut lost = Vec::new();
    for (name, value) in old {
        match new.get(&name) {
            None => lost.push(name),
            Some(kept) if depth < MAX_DEPTH => {
                let inner = lost_fields(value.get().as_bytes(), kept.get().as_bytes(), depth + 1);
                lost.extend(inner.iter().map(|field| format!("{name}.{field}")));
            }
            Some(_) => {}
        }
    }
    lost
}

pub(crate) struct Writes<'a> {
    pub client: &'a Client,
    pub options: WriteOptions,
    /// Keys with a newer revision are conflicts.
    pub since: Option<u64>,
    /// In a dry run, it gets the changes instead of the cluster.
    pub preview: Option<RefCell<Preview>>,
    pub kinds: Kinds,
    pub variables: &'a BTreeMap<String, String>,
    pub quotes: RefCell<AddedQuotes>,
    pub release: RefCell<Release>,
    pub includes_leased: bool,
    pub undo: &'a UndoRecord,
    /// Once this is set, no further transaction is sent.
    pub is_stopping: &'a Cell<bool>,
    pub bar: ProgressBar,
}

impl Writes<'_> {
    /// Writes the keys of a file.
    pub(crate) async fn put(&self, mut entries: Vec<Entry>) -> Result<Tally, Failure> {
        let count = entries.len() as u64;
        for entry in entries
            .extract_if(.., |it| !self.includes_leased && (it.is_leased || looks_like_queue_entry(&it.key)))
        {
            if !entry.is_leased {
                let key = output::cell(&entry.key);
                self.bar.suspend(|| {
                    output::note(format_args!(
                        "note: {key} is named like a queue entry of a lock or an election"
                    ))
                });
            }
        }
        let ephemeral = count - entries.len() as u64;

        let before = self.read(entries.iter().map(|entry| entry.key.as_str())).await?;
        let mut changes = Vec::new();
        for (Entry { key, value, .. }, before) in entries.into_iter().zip(before) {
            let present = before.as_ref().map(|before| &before.value);
            let after = self.kinds.resolve(&value, present);
            if present.is_some_and(|present| self.kinds.drops_quotes(&value, present)) {
                self.bar.suspend(|| self.quotes.borrow_mut().note_dropped(&key));
            }
            if self.kinds.format.is_some() {
                self.quotes.borrow_mut().add(&key, present, &after);
                if let Some(present) = present.filter(|present| present.as_bytes() != after.as_bytes()) {
                    self.note_losses(&key, present, &after);
                }
            }
            changes.push(Change { key, before, after: Some(after) });
        }

        let tally = self.apply(changes).await?;
        self.bar.inc(count);
        Ok(Tally { ephemeral, ..tally })
    }

    /// Names the data that a change destroys although the file does not mention it.
    fn note_losses(&self, key: &str, before: &Value, after: &Value) {
        if let Some(variable) = self.variables.get(key) {
            self.bar.suspend(|| output::note(format_args!("note: {variable} replaces the value of {key:?}")));
        }

        let lost = lost_fields(before.as_bytes(), after.as_bytes(), 0);
        if !lost.is_empty() {
            let fields = if lost.len() == 1 { "field" } else { "fields" };
            let names = lost.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
            let note =
                format!("note: the object of {key:?} is replaced by a value without the {fields} {names}");
            self.bar.suspend(|| output::note(note));
        }
    }

    /// Deletes keys that were listed without their values.
    pub(crate) async fn delete(&self, mut changes: Vec<Change>) -> Result<Tally, Failure> {
        let needs_values = match &self.preview {
            Some(preview) => preview.borrow().has_deleted_values(),
            None => self.release.borrow().fits(),
        };
        if needs_values {
            let now = self.read(changes.iter().map(|change| change.key.as_str())).await?;
            for (change, now) in changes.iter_mut().zip(now) {
                // The listed revision stays the condition, because the key was chosen by its state at that one.
                if let Some((before, now)) = change.before.as_mut().zip(now) {
                    before.value = now.value;
                }
            }
        }
        self.apply(changes).await
    }

    /// Writes the changes that were held back, in one revision.
    pub(crate) async fn finish(&self) -> Result<Tally, Failure> {
        let (mut tally, mut changes) = (Tally::default(), self.release.borrow_mut().take());
        match self.write(&mut changes, &mut tally).await {
            // A node of 0.10 has lower limits, and so may a proxy. Either has changed nothing.
            Err(refusal) if refusal.exit() == Exit::Usage && in_batches(changes.iter()).nth(1).is_some() => {
                self.bar.suspend(|| {
                    output::note(format_args!(
                        "note: the import takes several revisions, because one was refused: {refusal}"
                    ))
                });
                self.write_batches(changes, &mut tally).await?;
            }
            written => written?,
        }
        Ok(tally)
    }

    /// Applies changes, holds them back, or only shows them in a dry run.
    async fn apply(&self, changes: Vec<Change>) -> Result<Tally, Failure> {
        let (mut tally, mut rest) = (Tally::default(), Vec::new());
        let conflicts = try_join_all(changes.iter().map(|change| self.conflict_since(change))).await?;
        for (change, conflict) in changes.into_iter().zip(conflicts) {
            if change.after.is_some() && change.is_applied(change.before.as_ref()) {
                tally.unchanged += 1;
            } else if let Some(what) = conflict {
                self.report(&change, &what, &mut tally);
            } else {
                rest.push(change);
            }
        }
        if let Some(preview) = &self.preview {
            rest.iter().for_each(|change| tally.count(change));
            rest.iter().try_for_each(|change| change.show(&mut preview.borrow_mut()))?;
        } else {
            let due = self.release.borrow_mut().add(rest);
            self.write_batches(due, &mut tally).await?;
        }
        Ok(tally)
    }

    /// What has happened to the key after the revision of `--since`, if anything.
    async fn conflict_since(&self, change: &Change) -> Result<Option<String>, Failure> {
        let Some(since) = self.since else { return Ok(None) };
        if change.before.is_some() || since == 0 {
            return Ok((change.revision() > Some(since)).then(|| last_change(change.revision())));
        }

        let then =
            ReadOptions { revision: Some(since), timeout: self.options.timeout, ..ReadOptions::default() };
        match self.client.get(&change.key, &then).await {
            Err(Error::Compacted { .. }) => {
                Ok(Some(format!("may have been deleted after revision {since}, which is compacted")))
            }
            found => Ok(found?.map(|_| last_change(None))),
        }
    }

    pub(crate) fn require_running(&self) -> Result<(), Failure> {
        if self.is_stopping.get() { Err(Failure::error("the import was stopped")) } else { Ok(()) }
    }

    async fn write_batches(&self, changes: Vec<Change>, tally: &mut Tally) -> Result<(), Failure> {
        for batch in in_batches(changes.into_iter()) {
            self.write(&mut batch?, tally).await?;
        }
        Ok(())
    }

    /// Writes one transaction. If a node refuses it, `changes` has those that are still to be written.
    async fn write(&self, changes: &mut Vec<Change>, tally: &mut Tally) -> Result<(), Failure> {
        let mut retries = RETRIES;
        while !changes.is_empty() {
            let add = |txn: Txn, change: &Change| txn.when(change.condition()).then(change.operation());
            let txn = changes.iter().fold(Txn::new(), add);
            self.require_running()?;
            self.undo.begin(changes.iter().map(|change| change.key.as_str()));
            let outcome = self.client.txn(&txn, &self.options).await;
            if !matches!(outcome, Err(Error::Unknown { .. })) {
                self.undo.end(
                    outcome.as_ref().ok().filter(|reply| reply.succeeded).and_then(|reply| reply.revision),
                );
            }

            match outcome {
                Ok(reply) if reply.succeeded => {
                    changes.drain(..).for_each(|change| tally.count(&change));
                    return Ok(());
                }
                Ok(_) => {}
                Err(error) if error.is_temporary() && retries > 0 => retries -= 1,
                Err(error) => return Err(error.into()),
            }
            *changes = self.without_conflicts(std::mem::take(changes), tally).await?;
        }
        Ok(())
    }

    /// Returns the changes that are neither applied nor in conflict.
    async fn without_conflicts(
        &self,
        changes: Vec<Change>,
        tally: &mut Tally,
    ) -> Result<Vec<Change>, Failure> {
        let now = self.read(changes.iter().map(|change| change.key.as_str())).await?;
        let mut rest = Vec::new();
        for (change, now) in changes.into_iter().zip(now) {
            let revision = now.as_ref().map(|now| now.revision);
            if change.is_applied(now.as_ref()) {
                tally.count(&change);
            } else if revision == change.revision() {
                rest.push(change);
            } else {
                self.report(&change, &last_change(revision), tally);
            }
        }
        Ok(rest)
    }

    /// Reads keys linearizably.
    async fn read<'k>(&self, keys: impl Iterator<Item = &'k str>) -> Result<Vec<Option<KeyValue>>, Failure> {
        let mut results = Vec::new();
        for keys in Vec::from_iter(keys).chunks(MAX_TXN_OPS) {
            let txn = keys.iter().fold(Txn::new(), |txn, key| txn.then(Op::get(key)));
            results.extend(self.client.txn(&txn, &self.options).await?.results);
        }
        let found = results.into_iter().map(|result| match result {
            OpReply::Got(found) => Ok(found),
            other => Err(Failure::error(format!("a node answered a read with {other:?}"))),
        });
        found.collect()
    }

    fn report(&self, change: &Change, what: &str, tally: &mut Tally) {
        tally.conflicts += 1;
        let key = output::cell(&change.key);
        self.bar.suspend(|| output::note(format_args!("conflict: {key} {what}, and stays as it is")));
    }
}

fn in_batches<C: std::borrow::Borrow<Change>>(
    changes: impl Iterator<Item = C>,
) -> impl Iterator<Item = Result<Vec<C>, Failure>> {
    batches(changes.map(Ok), |change: &C| size_in_txn(&change.borrow().key, change.borrow().after.as_ref()))
}

/// `revision` is that of the key, if it exists.
fn last_change(revision: Option<u64>) -> String {
    revision
        .map_or_else(|| "was deleted".to_owned(), |revision| format!("was changed at revision {revision}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::ui::output::value_excerpt;

    #[test]
    fn a_value_is_shown_in_one_short_line() {
        assert_eq!(value_excerpt(&Value::Json("{\n\"a\": 1}".to_owned())), "{ \"a\": 1}");
        let long = value_excerpt(&Value::string(&"é".repeat(100)));
        assert!(
            long.chars().count() == bellwether_base::text::EXCERPT_CHARS + 1 && long.ends_with('…'),
            "{long}"
        );
    }

    #[test]
    fn a_tally_names_conflicts_only_if_there_are_some() {
        let mut tally = Tally { added: 1, ..Tally::default() };
        assert_eq!(tally.to_string(), "1 added, 0 changed, 0 removed, 0 unchanged");
        tally.add(Tally { added: 2, conflicts: 1, ..Tally::default() });
        assert_eq!(tally.to_string(), "3 added, 0 changed, 0 removed, 0 unchanged, 1 conflicts");
    }
}
