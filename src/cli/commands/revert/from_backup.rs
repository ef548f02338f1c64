//! `bellwether revert --prefix --from`: the difference between a backup and the cluster.
//!
//! The rules are those of a node's revert ([`RevertFacts`]), but only this process has the old keys. It compares
//! them with the cluster's keys at one revision, `since`, and writes each on the condition that it is still as it was
//! then. So a part can be repeated after an unknown outcome. The writes use etcd's API, which takes keys that are not
//! text, and a condition for each of them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bellwether_client::internal::{Admin, ComparedValue, Deletions, Difference, RevertAction, jittered};
use bellwether_client::{Client, Error, KeyRange, KeyValue, LeaseId, Pages, ReadOptions, Value};
use bellwether_node::session::{self, RevertFacts};
use serde_json::{Value as Json, json};

use super::lease;
use super::prefix::{PartError, Parts};
use crate::cli::connect::ranges::is_queue_entry;
use bellwether_backup::Keys;

/// The writes of a transaction, and the bytes of their keys and values: below the limits of a request.
const PART_KEYS: usize = 100;
const PART_BYTES: usize = 512 << 10;
const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a transaction is sent while its errors are transient, and the pause in between.
const ATTEMPTS: u32 = 10;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct BackupRevert {
    client: Client,
    prefix: String,
    old: Keys,
    since: Option<u64>,
    /// The cluster's keys that were read and not compared yet, and the pages after them.
    present: VecDeque<KeyValue>,
    pages: Option<Pages>,
    /// A change that did not fit into the last part.
    waiting: Option<Change>,
    /// Whether each lease still exists.
    leases: BTreeMap<LeaseId, bool>,
    /// Set once the preview has ended.
    deletions: Option<Deletions>,
    places: u64,
}

/// A key in the backup and at `since`. At least one of both exists.
struct Change {
    old: Option<KeyValue>,
    present: Option<KeyValue>,
    action: RevertAction,
}

impl BackupRevert {
    pub(crate) fn new(client: Client, prefix: &str, old: Keys, since: Option<u64>) -> Self {
        let (prefix, present, leases) = (prefix.to_owned(), VecDeque::new(), BTreeMap::new());
        Self {
            client,
            prefix,
            old,
            since,
            present,
            pages: None,
            waiting: None,
            leases,
            deletions: None,
            places: 0,
        }
    }

    fn is_preview(&self) -> bool {
        self.deletions.is_none()
    }

    async fn read_present(&mut self) -> Result<(), Error> {
        let options = ReadOptions {
            linearizable: self.since.is_none(),
            revision: self.since,
            min_revision: self.since,
            timeout: TIMEOUT,
            ..ReadOptions::default()
        };
        let pages =
            self.pages.get_or_insert_with(|| self.client.pages(&KeyRange::prefix(&self.prefix), &options));
        while self.present.is_empty()
            && let Some(page) = pages.next().await?
        {
            self.since.get_or_insert(page.revision);
            self.present.extend(page.entries);
        }
        Ok(())
    }

    /// The next key that differs, in order.
    async fn next_change(&mut self) -> Result<Option<Change>, PartError> {
        loop {
            self.read_present().await?;
            let (old, present) = (self.old.peek(), self.present.front().map(|it| it.key.as_bytes()));
            let Some(first) = old.into_iter().chain(present).min() else { return Ok(None) };
            let (is_old, is_present) = (old == Some(first), present == Some(first));
            let mut old = if is_old { self.old.next_raw()? } else { None };
            let present = self.present.pop_front_if(|_| is_present);
            if let Some(old) = &mut old
                && old.lease != present.as_ref().and_then(|present| present.lease)
                && !self.lease_exists(old.lease).await?
            {
                old.lease =
                    lease::newer_ttl(&self.client, old, present.as_ref(), self.since).await?.or(old.lease);
            }

            if self.is_same(old.as_ref(), present.as_ref()).await? {
                continue;
            }
            if old.iter().chain(&present).any(is_queue_entry) {
                self.places += u64::from(self.is_preview());
                continue;
            }
            let action = self.action(old.as_ref(), present.as_ref()).await?;
            return Ok(Some(Change { old, present, action }));
        }
    }

    async fn action(
        &mut self,
        old: Option<&KeyValue>,
        present: Option<&KeyValue>,
    ) -> Result<RevertAction, Error> {
        let facts = RevertFacts {
            is_at_target: old.is_some(),
            is_at_since: present.is_some(),
            has_lost_lease: !self.lease_exists(old.and_then(|old| old.lease)).await?,
            is_deleted_after_since: old
                .zip(self.deletions.as_ref())
                .is_some_and(|(old, all)| all.contains(old.key.as_bytes())),
        };
        Ok(match facts.action() {
            session::RevertAction::Restore => RevertAction::Restore,
            session::RevertAction::Change => RevertAction::Change,
            session::RevertAction::Delete => RevertAction::Delete,
            session::RevertAction::LeaseGone => RevertAction::LeaseGone,
            session::RevertAction::Conflict => RevertAction::Conflict,
        })
    }

    async fn is_same(&self, old: Option<&KeyValue>, present: Option<&KeyValue>) -> Result<bool, Error> {
        let Some((old, present)) = old.zip(present).filter(|(old, present)| old.lease == present.lease)
        else {
            return Ok(false);
        };
        let (stored, listed) = (old.value.as_bytes(), present.value.as_bytes());
        let Value::Json(_) = present.value else { return Ok(stored == listed) };

        // A list shows JSON without the white space around it. If the key was written again, only its bytes can tell.
        let is_alike = stored.trim_ascii() == listed;
        let Some(key) = present.key.as_str().filter(|_| is_alike && old.revision != present.revision) else {
            return Ok(is_alike && old.revision == present.revision);
        };
        let raw = ReadOptions {
            raw: true,
            revision: self.since,
            min_revision: self.since,
            ..ReadOptions::default()
        };
        Ok(self.client.get(key, &raw).await?.is_some_and(|entry| entry.value.as_bytes() == stored))
    }

    async fn lease_exists(&mut self, lease: Option<LeaseId>) -> Result<bool, Error> {
        let Some(lease) = lease else { return Ok(true) };
        if let Some(exists) = self.leases.get(&lease) {
            return Ok(*exists);
        }
        let exists = self.client.lease(lease).await?.is_some();
        self.leases.insert(lease, exists);
        Ok(exists)
    }

    /// Writes a part in one transaction, and marks the keys that stay as they are.
    async fn write(&mut self, part: &mut [Change]) -> Result<(), Error> {
        let (mut attempts, mut uncertainty) = (1, None);
        loop {
            let Err(error) = self.attempt(part).await else { return Ok(()) };
            // A later refusal does not undo an attempt that may have been applied.
            uncertainty =
                uncertainty.or(Some(error.clone()).filter(|error| matches!(error, Error::Unknown { .. })));
            let should_retry =
                attempts < ATTEMPTS && (error.is_temporary() || self.mark_ended_leases(part).await?);
            if !should_retry {
                return Err(uncertainty.unwrap_or(error));
            }
            attempts += 1;
            tokio::time::sleep(jittered(RETRY_INTERVAL)).await;
        }
    }

    async fn attempt(&mut self, part: &mut [Change]) -> Result<(), Error> {
        // A consumer may have taken a key that an earlier run has restored, or the last attempt.
        if let Some(first) = part.iter().find(|it| it.action == RevertAction::Restore) {
            let deletions = self.deletions.as_mut().expect("the preview has ended");
            deletions.catch_up(&self.client, first.entry().key.as_bytes()).await?;
        }
        for change in part.iter_mut().filter(|it| it.is_written()) {
            change.action = self.action(change.old.as_ref(), change.present.as_ref()).await?;
        }

        let operations: Vec<Json> = part.iter().filter(|it| it.is_written()).map(Change::operation).collect();
        if operations.is_empty() {
            return Ok(());
        }
        let reply: Json = Admin::Txn(&json!({"success": operations})).send(&self.client).await?;
        for (place, change) in part.iter_mut().filter(|it| it.is_written()).enumerate() {
            if !change.is_applied(&reply["responses"][place]["response_txn"]) {
                change.action = RevertAction::Conflict;
            }
        }
        Ok(())
    }

    /// Returns whether a lease of the part has ended since it was looked up.
    async fn mark_ended_leases(&mut self, part: &mut [Change]) -> Result<bool, Error> {
        self.leases.clear();
        let mut has_ended = false;
        for change in part.iter_mut().filter(|it| it.is_written()) {
            if !self.lease_exists(change.old.as_ref().and_then(|old| old.lease)).await? {
                (change.action, has_ended) = (RevertAction::LeaseGone, true);
            }
        }
        Ok(has_ended)
    }
}

impl Parts for BackupRevert {
    const AFTER_COMPACTION: &str = "to finish, run the command without --since. That also reverts the changes since this run began, so check it with --dry-run first";

    async fn next(&mut self) -> Result<Option<Vec<Difference>>, PartError> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while part.len() < PART_KEYS {
            let next = match self.waiting.take() {
                None => self.next_change().await?,
                waiting => waiting,
            };
            let Some(change) = next else { break };
            bytes += change.bytes();
            if bytes > PART_BYTES && !part.is_empty() {
                self.waiting = Some(change);
                break;
            }
            part.push(change);
        }

        if !self.is_preview() {
            self.write(&mut part).await?;
        }
        Ok((!part.is_empty()).then(|| part.iter().map(Change::difference).collect()))
    }

    fn since(&self) -> Option<u64> {
        self.since
    }

    fn places(&self) -> u64 {
        self.places
    }

    fn confirm(mut self) -> Self {
        assert!(
            self.since.is_some() && self.present.is_empty() && self.waiting.is_none(),
            "the preview has ended"
        );
        self.old.rewind();
        let deletions = self.since.map(|since| Deletions::after(since, &self.prefix));
        Self { deletions, pages: None, ..self }
    }
}

impl Change {
    fn entry(&self) -> &KeyValue {
        self.old.as_ref().or(self.present.as_ref()).expect("one of both exists")
    }

    fn is_written(&self) -> bool {
        !matches!(self.action, RevertAction::LeaseGone | RevertAction::Conflict)
    }

    /// The transaction has each key three times.
    fn bytes(&self) -> usize {
        3 * self.entry().key.as_bytes().len() + self.old.as_ref().map_or(0, |old| old.value.as_bytes().len())
    }

    /// A nested transaction, so that a conflict leaves only this key as it is.
    fn operation(&self) -> Json {
        let key = BASE64_STANDARD.encode(self.entry().key.as_bytes());
        let write = match &self.old {
            Some(KeyValue { value, lease, .. }) => {
                let (value, lease) =
                    (BASE64_STANDARD.encode(value.as_bytes()), lease.map_or(0, LeaseId::number));
                json!({"request_put": {"key": key, "value": value, "lease": lease.to_string()}})
            }
            None => json!({"request_delete_range": {"key": key}}),
        };
        // A missing key has the revision 0.
        let seen = self.present.as_ref().map_or(0, |present| present.revision).to_string();
        let unchanged = json!({"key": key, "target": "MOD", "result": "EQUAL", "mod_revision": seen});
        json!({"request_txn": {"compare": [unchanged], "success": [write], "failure": [{"request_range": {"key": key}}]}})
    }

    /// Whether the nested transaction has written the key, or has found it as an earlier attempt left it.
    fn is_applied(&self, reply: &Json) -> bool {
        let range = &reply["responses"][0]["response_range"];
        let found = range["kvs"].get(0).map(|kv| {
            // etcd's JSON leaves out empty values, and the lease 0.
            (
                kv["value"].as_str().unwrap_or_default().to_owned(),
                kv["lease"].as_str().and_then(|id| id.parse().ok()),
            )
        });
        let old = self.old.as_ref();
        let wanted =
            old.map(|old| (BASE64_STANDARD.encode(old.value.as_bytes()), old.lease.map(LeaseId::number)));
        reply["succeeded"] == true || (range.is_object() && found == wanted)
    }

    fn difference(&self) -> Difference {
        let sides = [&self.present, &self.old].map(Option::as_ref);
        let [from, to] = sides.map(|side| side.map(|it| ComparedValue::Whole(it.value.clone())));
        let [from_lease, lease] = sides.map(|side| side.and_then(|it| it.lease));
        Difference { key: self.entry().key.clone(), action: self.action, from, to, from_lease, lease }
    }
}
