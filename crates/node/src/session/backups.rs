//! Backups that a client downloads, and can resume after a broken connection.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::sync::oneshot;

use crate::requests::Kind;
use bellwether_base::env::random::rng;
use bellwether_base::env::workers::Steps;
use bellwether_base::error::{Error, Result};
use bellwether_base::types::Revision;
use bellwether_store::{Access, BackupSource, ReadError};

use super::{ReadOptions, Session};

/// How long a backup can be resumed after its end or after the connection broke. Until then, the
/// table keeps the data that the backup needs.
const KEPT: Duration = Duration::from_secs(60);

/// Writes go before backups. Before each part, a backup pauses for this time per write that was
/// done since the last part, but at most for `MAX_PAUSE`. So it finishes even under many writes.
const PAUSE_PER_WRITE: Duration = Duration::from_micros(500);
const MAX_PAUSE: Duration = Duration::from_millis(20);

/// The sources of the backups that can be resumed, by their tags.
#[derive(Default)]
pub struct Backups(Mutex<BTreeMap<u64, Weak<BackupSource>>>);

impl Backups {
    fn find(&self, tag: u64) -> Option<Arc<BackupSource>> {
        self.0.lock().get(&tag)?.upgrade()
    }

    fn add(&self, source: &Arc<BackupSource>) -> u64 {
        let tag = rng().random();
        let mut known = self.0.lock();
        known.retain(|_, source| source.strong_count() > 0);
        known.insert(tag, Arc::downgrade(source));
        tag
    }
}

/// The missing part of a backup that a client has begun to download from this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rest {
    pub tag: u64,
    /// Bytes that the client already has.
    pub from: u64,
}

/// A backup that is being downloaded.
pub struct BackupParts {
    pub revision: Revision,
    /// The tag for a [`Rest`], to resume this backup.
    pub tag: u64,
    /// The offset of the first part. It is 0 unless the backup is resumed and this node still has
    /// its source.
    pub from: u64,
    /// The size of the whole backup.
    pub bytes: u64,
    /// The bytes that have not been returned yet.
    left: u64,
    steps: Steps<io::Result<Option<Bytes>>>,
    session: Session,
    /// The store's newest revision when the last part was requested.
    newest: Revision,
    _on_its_way: oneshot::Sender<()>,
}

impl BackupParts {
    /// Returns the next part, or `None` at the end. The last part is a SHA-256 of all parts before
    /// it.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let newest = self.session.revision();
        let written = newest.saturating_sub(std::mem::replace(&mut self.newest, newest));
        if written > 0 {
            let pause = PAUSE_PER_WRITE.saturating_mul(written.try_into().unwrap_or(u32::MAX));
            tokio::time::sleep(pause.min(MAX_PAUSE)).await;
        }
        let part = self.steps.next().await.and_then(|part| part).map_err(failed)?;
        if let Some(part) = &part {
            // A sender that knows the size does not ask again after the last part.
            self.left = self.left.saturating_sub(part.len() as u64);
            if self.left == 0 {
                let node = self.session.node();
                node.last_backup.note(&node.world);
            }
        }
        Ok(part)
    }
}

impl Session {
    /// Starts or resumes a backup of the whole store in etcd's format. If there is a leader, the
    /// backup has every write that was acknowledged before this call.
    pub async fn backup(&self, rest: Option<Rest>) -> Result<BackupParts> {
        let mut tracked = self.track_long("backup", Kind::Access);
        let node = tracked.authorize(Access::Root)?;
        tracked.finish_with(self.begin_backup(node, rest).await)
    }

    async fn begin_backup(&self, node: &crate::Shared, rest: Option<Rest>) -> Result<BackupParts> {
        let known = rest.and_then(|rest| Some((node.backups.find(rest.tag)?, rest)));
        let (source, Rest { tag, from }) = match known {
            Some(known) => known,
            None => {
                // Ignore a missing leader: a node that is left alone needs a backup most of all.
                let _ = self.readable(ReadOptions::newest(false, node.config.request_timeout)).await;
                self.require_running()?.consensus.flush().await.map_err(failed)?;
                let source = Arc::new(node.store.backup_source().map_err(failed)?);
                let tag = node.backups.add(&source);
                (source, Rest { tag, from: 0 })
            }
        };
        let (on_its_way, ended) = oneshot::channel();
        let kept = source.clone();
        tokio::spawn(async move {
            // The sender sends nothing. It is dropped together with the backup.
            let _ = ended.await;
            tokio::time::sleep(KEPT).await;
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
            left: backup.bytes() - from,
            steps: workers.steps_in_background("backup", move || backup.next_chunk()),
            session: self.clone(),
            newest: node.store.revision(),
            _on_its_way: on_its_way,
        })
    }
}

/// Another node may have what this one cannot read.
fn failed(error: io::Error) -> Error {
    ReadError::from(error).at(None)
}
