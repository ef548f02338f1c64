//! `bellwether import --etcd`: copies the keys of a running etcd, and then follows its changes.
//!
//! 1. All keys are read in pages, at one revision.
//! 2. A watch from the next revision on brings every later change. The changes are written in their order.
//!
//! Leases keep their ids, and `leases` keeps their copies alive.

mod cluster;
mod leases;
mod preview;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use bellwether_base::limits::MAX_TXN_OPS;
use bellwether_etcd_api::etcdserverpb::*;
use bellwether_etcd_api::mvccpb::event::EventType;
use bellwether_etcd_api::mvccpb::{Event, KeyValue};
use bellwether_node::session::ops::KeyRange;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::time::MissedTickBehavior;
use tonic::Status;

use self::cluster::Cluster;
use self::leases::Leases;
use crate::cli::child::Signals;
use crate::cli::connect::endpoints::{Access, Call, until_signal_with};
use crate::cli::ui::output::{self, FormatArgs};
use crate::cli::{Exit, Failure};

/// The number of keys in the first page. Later pages have as many as fit into [`PAGE_BYTES`].
const FIRST_ROWS: i64 = 16;
const MAX_ROWS: i64 = 5000;
const PAGE_BYTES: i64 = 4 << 20;
/// A transaction of several keys has at most this size. It is well below the limit of a request.
const BATCH_BYTES: usize = 512 << 10;
const MAX_CONCURRENT_BATCHES: usize = 8;
/// The timeout for reading the revision in the last line. A container engine kills the process 10 seconds after
/// SIGTERM.
const FINAL_REVISION_TIMEOUT: Duration = Duration::from_secs(3);
/// How often etcd is asked whether all changes have arrived, and whether leases have ended.
const TICK: Duration = Duration::from_secs(1);
/// The time between two reports of the copy's lag.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The limit for the page after this one.
fn rows_after(page: &RangeResponse) -> i64 {
    (PAGE_BYTES * page.kvs.len() as i64 / (page.encoded_len() as i64).max(1)).clamp(1, MAX_ROWS)
}

pub(crate) struct Mirror {
    from: Cluster,
    to: Cluster,
    /// The first key, and the key after the last one.
    range: (Bytes, Bytes),
    /// Removes the keys of the range that etcd does not have.
    deletes: bool,
    leases: Leases,
}

impl Mirror {
    pub(crate) async fn new(
        from: &Access,
        to: &Access,
        prefix: &str,
        deletes: bool,
    ) -> Result<Self, Failure> {
        let everything = || Bytes::from_static(&[0]);
        let end = KeyRange::end_of_prefix(prefix.as_bytes()).unwrap_or_else(everything);
        let first = if prefix.is_empty() { everything() } else { prefix.to_owned().into() };
        let from = Cluster::open("etcd", from).await?;
        let to = Cluster::open("the target", to).await?;
        Ok(Self { from, to, range: (first, end), deletes, leases: Leases::default() })
    }

    /// Copies all keys, and then follows the changes until a signal, or only until the copy has everything.
    pub(crate) async fn run(
        mut self,
        signals: &mut Signals,
        until_caught_up: bool,
        format: FormatArgs,
    ) -> Result<(), Failure> {
        let renewing = self.leases.clone().keep_renewing(self.to.clone());
        tokio::select! {
            failure = renewing => Err(failure),
            done = self.copy_and_follow(signals, until_caught_up, format) => done,
        }
    }

    async fn copy_and_follow(
        &mut self,
        signals: &mut Signals,
        until_caught_up: bool,
        format: FormatArgs,
    ) -> Result<(), Failure> {
        let (copied, mut revision) = until_signal_with(signals, Call::Write, self.copy()).await?;
        output::note(format_args!("{} copied, as of revision {revision}", output::keys(copied)));

        let following = self.follow(&mut revision, until_caught_up);
        if until_caught_up {
            // A script must not take an interrupted copy for a complete one.
            until_signal_with(signals, Call::Write, following).await?;
        } else {
            tokio::select! {
                followed = following => followed?,
                _ = signals.wait_for_termination() => {}
            }
        }

        // The user may have stopped etcd already.
        let now = tokio::time::timeout(FINAL_REVISION_TIMEOUT, self.current_revision()).await;
        let now = now.ok().and_then(Result::ok);
        let source = now.map_or_else(|| "does not answer".to_owned(), |now| format!("is at revision {now}"));
        let json = serde_json::json!({"copiedRevision": revision, "sourceRevision": now});
        format.done(format_args!("copied up to revision {revision}; etcd {source}"), json)
    }

    async fn current_revision(&mut self) -> Result<i64, Failure> {
        let (key, _) = self.range.clone();
        let request = RangeRequest { key, count_only: true, ..RangeRequest::default() };
        let reply = self.from.range(request).await?;
        Ok(reply.header.unwrap_or_default().revision)
    }

    /// Returns the number of keys, and their revision in etcd.
    async fn copy(&mut self) -> Result<(u64, i64), Failure> {
        let (mut key, range_end) = self.range.clone();
        let (mut limit, mut revision, mut bar) = (FIRST_ROWS, 0, None);
        loop {
            let request = RangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                limit,
                revision,
                ..RangeRequest::default()
            };
            let page = self.from.range(request).await?;
            let bar = bar.get_or_insert_with(|| output::progress(page.count.cast_unsigned()));
            if revision == 0 {
                revision = page.header.unwrap_or_default().revision;
            }
            let rows = page.kvs.len() as u64;
            limit = rows_after(&page);
            let mut operations = Vec::new();
            for row in page.kvs {
                if self.deletes {
                    operations.extend(delete_between(&key, &row.key));
                }
                key = [&row.key[..], &[0]].concat().into();
                operations.push(self.put(row).await?);
            }
            if self.deletes && !page.more {
                operations.extend(delete_between(&key, &range_end));
            }
            self.write_in_any_order(operations).await?;
            self.leases.revoke_ended(&mut self.from, &mut self.to).await?;
            bar.inc(rows);
            if !page.more {
                let copied = bar.position();
                bar.finish_and_clear();
                return Ok((copied, revision));
            }
        }
    }

    async fn put(&mut self, row: KeyValue) -> Result<RequestOp, Failure> {
        let KeyValue { key, value, lease, .. } = row;
        // If the lease has just ended, etcd also deletes the key, and the watch brings that.
        let has_lease = lease != 0 && self.leases.copy(lease, &mut self.from, &mut self.to).await?;
        let lease = if has_lease { lease } else { 0 };
        Ok(operation(request_op::Request::RequestPut(PutRequest {
            key,
            value,
            lease,
            ..PutRequest::default()
        })))
    }

    async fn write_in_any_order(&self, operations: Vec<RequestOp>) -> Result<(), Failure> {
        let write = |batch| {
            let mut to = self.to.clone();
            async move { to.write(batch).await }
        };
        let writes = futures::stream::iter(batches(operations)).map(write);
        writes.buffer_unordered(MAX_CONCURRENT_BATCHES).try_collect().await
    }

    fn watch_from(&self, start_revision: i64) -> WatchRequest {
        let (key, range_end) = self.range.clone();
        let create = WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        watch_request(watch_request::RequestUnion::CreateRequest(create))
    }

    /// Copies the changes after `revision`, which always is a revision up to which everything is copied.
    async fn follow(&mut self, revision: &mut i64, until_caught_up: bool) -> Result<(), Failure> {
        let mut report = LagReporter { is_caught_up: false, reported_at: Instant::now() };
        // The watch fails over independently of the calls that check leases.
        let mut source = self.from.clone();
        loop {
            let (requests, mut replies) = source.watch(self.watch_from(*revision + 1)).await?;
            let mut ticks = tokio::time::interval(TICK);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            // Old versions of etcd respond to a progress request before they have sent all changes. So a response
            // counts only when the next one arrives without a change in between.
            let mut answered = None;
            let mut goal = None;
            let lost = loop {
                let reply = tokio::select! {
                    reply = replies.message() => reply,
                    _ = ticks.tick() => {
                        let progress = watch_request::RequestUnion::ProgressRequest(WatchProgressRequest {});
                        if requests.unbounded_send(watch_request(progress)).is_err() {
                            break Status::unavailable("the watch ended");
                        }
                        self.leases.revoke_ended(&mut self.from, &mut self.to).await?;
                        continue;
                    }
                };
                let reply = match reply {
                    Ok(Some(reply)) => reply,
                    Ok(None) => break Status::unavailable("the watch ended"),
                    Err(error) => break error,
                };
                let newest = reply.header.unwrap_or_default().revision;
                if reply.canceled {
                    return Err(cancelled(&reply));
                } else if let Some(last) = reply.events.last().and_then(|event| event.kv.as_ref()) {
                    let last = last.mod_revision;
                    self.apply(reply.events).await?;
                    *revision = last;
                    answered = None;
                } else if !reply.created {
                    *revision = answered.replace(newest).unwrap_or(*revision);
                    goal.get_or_insert(newest);
                } else if newest <= *revision {
                    // Nothing has changed, and etcd reports no progress for a watch that starts in the future.
                    goal = Some(*revision);
                }
                if until_caught_up && goal.is_some_and(|goal| *revision >= goal) {
                    return Ok(());
                }
                report.update(*revision, newest - *revision, reply.created);
            };
            source.recover_from(&lost).await?;
        }
    }

    /// Writes changes in their order.
    async fn apply(&mut self, events: Vec<Event>) -> Result<(), Failure> {
        let mut operations = Vec::new();
        for event in events {
            let (kind, row) = (event.r#type(), event.kv.unwrap_or_default());
            operations.push(match kind {
                EventType::Put => self.put(row).await?,
                EventType::Delete => delete(row.key, Bytes::new()),
            });
        }
        for batch in batches(operations) {
            self.to.write(batch).await?;
        }
        Ok(())
    }
}

/// Periodically reports the copy's lag.
struct LagReporter {
    is_caught_up: bool,
    reported_at: Instant,
}

impl LagReporter {
    fn update(&mut self, revision: i64, behind: i64, is_first: bool) {
        let is_caught_up = behind <= 0;
        if is_caught_up && !self.is_caught_up {
            output::note(format_args!("caught up at revision {revision}; Ctrl-C ends the import"));
        } else if !is_caught_up && !is_first && self.reported_at.elapsed() > REPORT_INTERVAL {
            output::note(format_args!("at revision {revision}, {behind} revisions behind"));
            self.reported_at = Instant::now();
        }
        self.is_caught_up = is_caught_up;
    }
}

fn cancelled(reply: &WatchResponse) -> Failure {
    let why = &reply.cancel_reason;
    match reply.compact_revision {
        0 if why.contains("permission denied") => {
            Failure::new(Exit::Authentication, format_args!("etcd has ended the watch: {why}"))
        }
        0 => Failure::error(format_args!("etcd has ended the watch: {why}")),
        _ => Failure::error("etcd has compacted changes that were not copied yet")
            .hint("start the import again with --delete, which also removes the keys that etcd has deleted"),
    }
}

fn watch_request(union: watch_request::RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(union) }
}

fn operation(request: request_op::Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn delete(key: Bytes, range_end: Bytes) -> RequestOp {
    operation(request_op::Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false }))
}

/// Deletes the keys from `start` up to `end`, without `end`.
fn delete_between(start: &Bytes, end: &Bytes) -> Option<RequestOp> {
    (start != end).then(|| delete(start.clone(), end.clone()))
}

/// Splits operations into batches that fit into one transaction each. A transaction can change a key only once.
fn batches(operations: Vec<RequestOp>) -> Vec<Vec<RequestOp>> {
    let (mut batches, mut batch, mut bytes, mut keys) = (Vec::new(), Vec::new(), 0, BTreeSet::new());
    for operation in operations {
        let key = match &operation.request {
            Some(request_op::Request::RequestPut(put)) => put.key.clone(),
            Some(request_op::Request::RequestDeleteRange(delete)) => delete.key.clone(),
            _ => Bytes::new(),
        };
        bytes += operation.encoded_len();
        let is_full = batch.len() == MAX_TXN_OPS || bytes > BATCH_BYTES || keys.contains(&key);
        if is_full && !batch.is_empty() {
            batches.push(std::mem::take(&mut batch));
            (bytes, keys) = (operation.encoded_len(), BTreeSet::new());
        }
        keys.insert(key);
        batch.push(operation);
    }
    batches.extend((!batch.is_empty()).then_some(batch));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &str, bytes: usize) -> RequestOp {
        let (key, value) = (key.to_owned().into(), vec![0; bytes].into());
        operation(request_op::Request::RequestPut(PutRequest { key, value, ..PutRequest::default() }))
    }

    fn sizes(operations: Vec<RequestOp>) -> Vec<usize> {
        batches(operations).iter().map(Vec::len).collect()
    }

    #[test]
    fn a_transaction_has_each_key_once_and_is_not_too_large() {
        assert_eq!(sizes(vec![put("a", 1), put("b", 1), put("a", 2), put("b", 2)]), [2, 2]);
        assert_eq!(sizes(vec![put("a", 1), delete("a".into(), Bytes::new()), put("a", 1)]), [1, 1, 1]);
        assert_eq!(sizes(vec![put("a", BATCH_BYTES), put("b", BATCH_BYTES / 2), put("c", 1)]), [1, 2]);
        assert_eq!(sizes((0..=MAX_TXN_OPS).map(|key| put(&key.to_string(), 1)).collect()), [MAX_TXN_OPS, 1]);
        assert!(batches(Vec::new()).is_empty());
    }
}
