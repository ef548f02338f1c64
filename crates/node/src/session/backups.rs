//! Backups that a client downloads, and can resume after a broken connection, and the changes that continue them.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use crate::config::Memory;
use crate::maintenance::last_backup::{BackupKind, Receipt};
use crate::requests::Kind;
use bellwether_base::env::random::rng;
use bellwether_base::env::workers::Steps;
use bellwether_base::error::{Error, Result};
use bellwether_base::types::Revision;
use bellwether_store::{Access, BackupSource, ChangePageEncoder, HistoryReader, Pace, PageLimit, ReadError};

use super::{Caller, ReadOptions, Session};

/// How long a backup can be resumed after its end or after the connection broke. Until then, the database keeps the
/// data that the backup needs.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// The memory of a backup whose client does not read: the parts that are ready, and the values for the next ones.
const BACKUP_BYTES: usize = 8 << 20;
/// After a broken connection, the old download may keep its turn for a while, so one more must be possible.
const MIN_BACKUPS: usize = 2;

/// Writes go before backups. Before each part, a backup pauses for this time per write that was done since the last
/// part. But it pauses no longer than that part took to make, so even under many writes it works about half of the time.
const PAUSE_PER_WRITE: Duration = Duration::from_micros(500);
/// A part that took longer than this has waited for the disk or for a core, and so has left time for the writes.
const MAX_PAUSE: Duration = Duration::from_millis(20);

/// How long the changes after a page are kept from compaction. A continuous backup asks again within a second.
const POSITION_TTL: Duration = Duration::from_secs(5);
/// A page of changes ends after this many bytes, and is read in steps that take some hundred microseconds.
const PAGE_BYTES: usize = 4 << 20;
const STEP: PageLimit = PageLimit { rows: 128, bytes: 128 << 10 };
/// A smaller difference between two clocks may be just the delay of the messages that measure it.
const MIN_CLOCK_OFFSET_MS: u64 = 500;

/// The audit log gets one of the requests of a continuous backup in this time. All of them would bury the rest.
const AUDIT_INTERVAL: Duration = Duration::from_mins(1);

type Follower = (Caller, Option<IpAddr>);
/// Readers at both ends of a page. The next request begins at the first one if the page has not arrived.
type Position = Mutex<Vec<HistoryReader>>;

pub(crate) struct Backups {
    /// One permit for each backup that is being sent.
    turns: Arc<Semaphore>,
    /// The sources of the backups that can be resumed, by their tags.
    sources: Mutex<BTreeMap<u64, Weak<BackupSource>>>,
    /// The ends of the last pages of changes.
    positions: Mutex<BTreeMap<Revision, Weak<Position>>>,
    /// The last request for a page that went into the audit log.
    audited: Mutex<Option<(Follower, Instant)>>,
    /// Held while one large revision makes a page grow beyond [`PAGE_BYTES`], so that only one does at a time.
    oversized: tokio::sync::Mutex<()>,
}

impl Backups {
    pub(crate) fn within(memory: &Memory) -> Self {
        Self {
            turns: Arc::new(Semaphore::new((memory.reply_bytes / BACKUP_BYTES).max(MIN_BACKUPS))),
            sources: Mutex::default(),
            positions: Mutex::default(),
            audited: Mutex::default(),
            oversized: tokio::sync::Mutex::default(),
        }
    }

    async fn take_turn(&self, timeout: Duration) -> Result<OwnedSemaphorePermit> {
        match tokio::time::timeout(timeout, self.turns.clone().acquire_owned()).await {
            Ok(turn) => Ok(turn.expect("nobody closes it")),
            Err(_) => {
                let why = "too many backups are being downloaded".to_owned();
                Err(Error::Overloaded { why, retry_after: timeout })
            }
        }
    }

    fn find(&self, tag: u64) -> Option<Arc<BackupSource>> {
        self.sources.lock().get(&tag)?.upgrade()
    }

    fn add(&self, source: &Arc<BackupSource>) -> u64 {
        let tag = rng().random();
        let mut known = self.sources.lock();
        known.retain(|_, source| source.strong_count() > 0);
        known.insert(tag, Arc::downgrade(source));
        tag
    }

    fn take_position(&self, revision: Revision) -> Option<HistoryReader> {
        let position = self.positions.lock().remove(&revision)?.upgrade()?;
        std::mem::take(&mut *position.lock()).into_iter().find(|reader| reader.revision() == revision)
    }

    /// Without this, a compaction up to the newest revision would tear a gap into a continuous backup.
    fn keep_position(&self, ends: [HistoryReader; 2]) {
        let revisions = ends.each_ref().map(HistoryReader::revision);
        let position = Arc::new(Mutex::new(Vec::from(ends)));
        let mut known = self.positions.lock();
        known.retain(|_, position| position.strong_count() > 0);
        known.extend(revisions.map(|revision| (revision, Arc::downgrade(&position))));
        tokio::spawn(async move {
            tokio::time::sleep(POSITION_TTL).await;
            drop(position);
        });
    }

    fn is_audit_due(&self, follower: Follower) -> bool {
        let mut last = self.audited.lock();
        let is_known =
            last.as_ref().is_some_and(|(known, at)| *known == follower && at.elapsed() < AUDIT_INTERVAL);
        if !is_known {
            *last = Some((follower, Instant::now()));
        }
        !is_known
    }
}

/// The missing part of a backup that a client has begun to download from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumePoint {
    pub tag: u64,
    /// Bytes that the client already has.
    pub from: u64,
}

/// A backup that is being downloaded.
pub struct BackupParts {
    pub revision: Revision,
    /// The tag for a [`ResumePoint`], to resume this backup.
    pub tag: u64,
    /// The offset of the first part. It is 0 unless the backup is resumed and this node still has
    /// its source.
    pub from: u64,
    /// The size of the whole backup.
    pub bytes: u64,
    /// Whether this node had no contact with a leader, so that the backup may lack acknowledged writes.
    pub is_possibly_stale: bool,
    /// The receipt that this node redeems itself after the last part, unless [`BackupParts::take_receipt`] has.
    receipt: Option<Receipt>,
    /// The bytes that have not been returned yet.
    left: u64,
    steps: Steps<io::Result<Option<Bytes>>>,
    session: Session,
    /// The store's newest revision when the last part was requested.
    newest: Revision,
    /// The time for which the last part was awaited.
    took: Duration,
    _in_progress: oneshot::Sender<()>,
    _turn: OwnedSemaphorePermit,
}

impl BackupParts {
    /// For a client that will confirm that it has stored the backup. A possibly stale one has no receipt.
    pub fn take_receipt(&mut self) -> Option<Receipt> {
        self.receipt.take()
    }

    /// Returns the next part, or `None` at the end. The last part is a SHA-256 of all parts before
    /// it.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let newest = self.session.revision();
        let written = newest.saturating_sub(std::mem::replace(&mut self.newest, newest));
        if written > 0 {
            let pause = PAUSE_PER_WRITE.saturating_mul(written.try_into().unwrap_or(u32::MAX));
            tokio::time::sleep(pause.min(self.took).min(MAX_PAUSE)).await;
        }

        let began = Instant::now();
        let part = self.steps.next().await.and_then(|part| part).map_err(failed)?;
        self.took = began.elapsed();
        if let Some(part) = &part {
            // A sender that knows the size does not ask again after the last part.
            self.left = self.left.saturating_sub(part.len() as u64);
            if let Some(receipt) = self.receipt.filter(|_| self.left == 0) {
                let node = self.session.node();
                node.last_backup.note(receipt, &node.world);
            }
        }
        Ok(part)
    }
}

impl Session {
    /// Starts or resumes a backup of the whole store in etcd's format. If there is a leader, the
    /// backup has every write that was acknowledged before this call.
    pub async fn backup(&self, rest: Option<ResumePoint>) -> Result<BackupParts> {
        let mut tracked = self.track_long("backup", Kind::Access);
        let backup = tracked.await_authorized(Access::Root, |node| self.begin_backup(node, rest)).await?;
        tracked.finish_with(backup)
    }

    /// The changes after the revision `since`, for a continuous backup. If this store does not have them all, or
    /// without `since`, the page is empty and stands at the newest revision.
    /// The result is an encoded [`crate::ChangePage`], in chunks. Only a page with all changes has a receipt.
    pub async fn backup_changes(
        &self,
        since: Option<Revision>,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<(Vec<Bytes>, Option<Receipt>)> {
        let is_due = self.node().backups.is_audit_due((self.caller().clone(), self.address()));
        let mut tracked = self.track_long("backup", if is_due { Kind::Access } else { Kind::Read });
        let page = tracked
            .await_authorized(Access::Root, |node| self.read_changes(node, since, pace, timeout))
            .await?;
        tracked.finish_with(page)
    }

    /// Counts a backup, or a page of changes, as stored.
    pub fn confirm_backup(&self, receipt: Receipt) -> Result<()> {
        self.authorize("backup", Access::Root)?;
        self.node().last_backup.note(receipt, &self.node().world);
        Ok(())
    }

    /// How far the leader's wall clock is ahead of this node's, if it is clearly another time.
    fn leader_clock_ahead_ms(&self) -> Option<i64> {
        let consensus = &self.running()?.consensus;
        let ahead_ms = consensus.peer(consensus.leader()?)?.health().clock_ahead_ms()?;
        (ahead_ms.unsigned_abs() >= MIN_CLOCK_OFFSET_MS).then_some(ahead_ms)
    }

    async fn read_changes(
        &self,
        node: &crate::Shared,
        since: Option<Revision>,
        pace: &impl Pace,
        timeout: Duration,
    ) -> Result<(Vec<Bytes>, Option<Receipt>)> {
        // The clock comes first, so that every write that was acknowledged by that time is applied here.
        let now_ms = node.world.clock.now_ms();
        self.readable(ReadOptions::newest(false, timeout)).await?;
        let (store, backups, newest) = (&node.store, &node.backups, node.store.revision());
        let continued = |since| backups.take_position(since).or_else(|| store.follow_after(since).ok());
        let continued = since.filter(|since| *since <= newest).and_then(continued);
        let mut reader = continued.unwrap_or_else(|| store.follow());
        let beginning = reader.clone();

        let (mut page, mut oversized) = (ChangePageEncoder::after(reader.revision()), None);
        while reader.is_inside_revision() || (reader.revision() < newest && page.bytes() < PAGE_BYTES) {
            if page.bytes() >= PAGE_BYTES && oversized.is_none() {
                oversized = Some(backups.oversized.lock().await);
            }
            pace.next_step().await;
            page.add(reader.read_part(STEP).map_err(|error| error.at(since))?);
        }
        let is_complete = reader.revision() >= newest;
        backups.keep_position([beginning, reader]);

        // The leader's clock has dated the revisions, and `--at` compares both times.
        let complete_at_ms = now_ms.saturating_add_signed(self.leader_clock_ahead_ms().unwrap_or(0));
        let chunks = page.finish(store, is_complete.then_some(complete_at_ms));
        Ok((chunks, is_complete.then_some(Receipt { kind: BackupKind::Changes, time_ms: now_ms })))
    }

    async fn begin_backup(&self, node: &crate::Shared, rest: Option<ResumePoint>) -> Result<BackupParts> {
        let turn = node.backups.take_turn(node.config.request_timeout / 2).await?;
        let receipt = Receipt { kind: BackupKind::Full, time_ms: node.world.clock.now_ms() };
        let known = rest.and_then(|rest| Some((node.backups.find(rest.tag)?, rest)));
        let (source, ResumePoint { tag, from }) = match known {
            Some(known) => known,
            None => {
                // A missing leader is no error: a node that is left alone needs a backup most of all.
                let confirmed = self.readable(ReadOptions::newest(false, node.config.request_timeout)).await;
                if let Err(denial @ Error::Refused(_)) = confirmed {
                    return Err(denial);
                }
                self.require_running()?.consensus.flush().await.map_err(failed)?;
                let mut source = node.store.backup_source().map_err(failed)?;
                source.is_possibly_stale = confirmed.is_err();
                let source = Arc::new(source);
                let tag = node.backups.add(&source);
                (source, ResumePoint { tag, from: 0 })
            }
        };
        let (in_progress, ended) = oneshot::channel();
        let (kept, is_possibly_stale) = (source.clone(), source.is_possibly_stale);
        tokio::spawn(async move {
            // The sender sends nothing. It is dropped together with the backup.
            let _ = ended.await;
            tokio::time::sleep(RESUME_TIMEOUT).await;
            drop(kept);
        });
        let workers = &node.world.workers;
        let ahead = workers.clone();
        let made = workers.run_in_background("backup", move || {
            let mut backup = source.backup(&ahead)?;
            backup.skip(from)?;
            Ok(backup)
        });
        let mut backup = made.await.and_then(|made| made).map_err(failed)?;
        if from >= backup.bytes() {
            return Err(Error::Invalid(format!("the backup ends after {} bytes", backup.bytes())));
        }
        Ok(BackupParts {
            revision: backup.revision,
            tag,
            from,
            bytes: backup.bytes(),
            is_possibly_stale,
            receipt: (!is_possibly_stale).then_some(receipt),
            left: backup.bytes() - from,
            steps: workers.steps_in_background("backup", move || backup.next_chunk()),
            session: self.clone(),
            newest: node.store.revision(),
            took: Duration::ZERO,
            _in_progress: in_progress,
            _turn: turn,
        })
    }
}

/// Maps an I/O error to a read error, because another node may still be able to serve the backup.
fn failed(error: io::Error) -> Error {
    ReadError::from(error).at(None)
}
