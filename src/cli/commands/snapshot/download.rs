//! Receives a backup from the best node that sends one.

use std::fmt::{self, Display, Formatter};
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bellwether_client::internal::{Download, Receipt};
use bellwether_client::{Client, Error};
use bellwether_node::HashCheck;
use indicatif::{ProgressBar, ProgressStyle};

use super::{COMPRESSED, FAILOVER_TIMEOUT};
use crate::cli::ui::output;
use crate::cli::{Failure, cannot};
use bellwether_base::env::target::Target;

const ZSTD_LEVEL: i32 = 3;
/// A backup is synced after this many bytes. A node whose log is on the same disk may have to wait for a
/// sync, and the wait grows with the unsynced data.
const SYNC_BYTES: usize = 8 << 20;
const MIB: f64 = 1048576.0;

/// The path of a backup, and the label that is appended to it.
pub(crate) struct Destination {
    pub path: PathBuf,
    pub label: Vec<u8>,
}

/// A complete backup that is still in a temporary file.
pub(crate) struct ReceivedBackup {
    target: Target,
    pub path: PathBuf,
    pub revision: u64,
    pub is_possibly_stale: bool,
    bytes: u64,
    receipt: Option<Receipt>,
}

pub(crate) struct SavedBackup {
    pub path: PathBuf,
    pub revision: u64,
    /// For people.
    pub detail: String,
}

impl Display for SavedBackup {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}: revision {}, {}", self.path.display(), self.revision, self.detail)
    }
}

impl ReceivedBackup {
    /// Renames the backup to its final path, and tells its node.
    pub(crate) async fn finish(self) -> Result<SavedBackup, Failure> {
        let Self { target, path, revision, bytes, receipt, .. } = self;
        target.finish().map_err(cannot_store(&path))?;
        if let Some(receipt) = receipt {
            receipt.confirm().await;
        }
        Ok(SavedBackup { path, revision, detail: format!("{bytes} bytes") })
    }
}

pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Like [`cannot`], for a write of a backup, with advice if its volume is full.
pub(crate) fn cannot_store(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        let is_full = is_out_of_space(&error);
        let failure = cannot("write to", path)(error);
        if is_full {
            failure.hint("make room on that volume, or start a schedule again with a lower --keep. A schedule needs room for one more full backup, and never deletes those of other clusters")
        } else {
            failure
        }
    }
}

/// Begins a backup at a follower, because the leader has the most work. Only if no node can confirm that it is
/// current, the backup comes from the one with the newest data.
async fn begin(client: &Client) -> Result<Download, Failure> {
    let mut nodes = client.status().await;
    if nodes.iter().all(|(_, response)| matches!(response, Err(Error::Unreachable { .. })))
        && let Some((_, Err(error))) = nodes.first()
    {
        return Err(error.clone().into());
    }
    client.check_endpoints().await?;
    nodes.sort_by_key(|(_, response)| response.as_ref().map_or(2, |status| u8::from(status.leads())));

    let (mut newest, mut refusal) = (None::<Download>, None);
    for (endpoint, response) in nodes {
        if response.is_err() && newest.is_some() {
            break;
        }
        match client.download_at(&endpoint, "/v1/snapshot").await {
            Ok(download) if !download.may_be_older() => return Ok(download),
            Ok(download) => newest = newest.into_iter().chain([download]).max_by_key(Download::revision),
            Err(error @ Error::Unauthenticated { .. }) if newest.is_none() => return Err(error.into()),
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    newest.ok_or_else(|| refusal.map_or_else(|| Failure::error("no node is named"), Failure::from))
}

/// The reason why a backup was not saved.
enum SaveError {
    /// The sending node became unreachable. Another node may be able to send the backup.
    Lost(Error),
    Failed(Failure),
}

impl From<Failure> for SaveError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Passes `copy` the file to write to, or a compressor if the file's extension asks for one.
pub(crate) async fn write_to<E: From<Failure>>(
    mut file: &File,
    path: &Path,
    copy: impl AsyncFnOnce(&mut dyn Write) -> Result<(), E>,
) -> Result<(), E> {
    if path.extension().is_none_or(|end| end != COMPRESSED) {
        return copy(&mut file).await;
    }
    let mut encoder = zstd::Encoder::new(file, ZSTD_LEVEL).map_err(cannot_store(name_of(path)))?;
    copy(&mut encoder).await?;
    encoder.finish().map_err(cannot_store(name_of(path)))?;
    Ok(())
}

/// The path as errors show it.
pub(crate) fn name_of(path: &Path) -> &Path {
    if path == Path::new("-") { Path::new("standard output") } else { path }
}

/// Receives a backup. `destination` sees the response headers, and may refuse the backup.
pub(crate) async fn receive(
    client: &Client,
    max_rate: Option<u32>,
    destination: impl Fn(&Download) -> Result<Destination, Failure>,
) -> Result<ReceivedBackup, Failure> {
    for others in (0..client.endpoints().len()).rev() {
        let mut download = begin(client).await?;
        if others > 0 {
            download.set_resume_timeout(FAILOVER_TIMEOUT);
        }
        let Destination { path, label } = destination(&download)?;
        let target = Target::open_new_private(&path).map_err(cannot_store(name_of(&path)))?;
        match write(&mut download, &target, &path, max_rate).await {
            Ok(bytes) => {
                target.file().write_all(&label).map_err(cannot_store(&path))?;
                let (revision, is_possibly_stale) =
                    (download.revision().unwrap_or_default(), download.may_be_older());
                return Ok(ReceivedBackup {
                    target,
                    path,
                    revision,
                    is_possibly_stale,
                    bytes: bytes + label.len() as u64,
                    receipt: download.receipt(),
                });
            }
            Err(SaveError::Lost(error)) if others > 0 && target.is_file() => {
                output::note(format_args!("{error}; trying again with another node"));
            }
            Err(SaveError::Lost(error)) => return Err(error.into()),
            Err(SaveError::Failed(failure)) => return Err(failure),
        }
    }
    Err(Failure::error("no node sent a complete backup"))
}

/// Writes the download, and fails unless it is a complete backup. Returns how many bytes were written.
async fn write(
    download: &mut Download,
    target: &Target,
    path: &Path,
    max_rate: Option<u32>,
) -> Result<u64, SaveError> {
    let (file, name) = (target.file(), name_of(path));
    let bar = ProgressBar::new(download.remaining().unwrap_or_default());
    bar.set_style(
        ProgressStyle::with_template("{bar:30} {bytes} of {total_bytes}, {eta} left").expect("a template"),
    );
    let (began, mut received, mut unsynced) = (Instant::now(), 0, 0);
    let mut check = HashCheck::default();
    let copy = async |out: &mut dyn Write| {
        while let Some(part) = download.next().await.map_err(SaveError::Lost)? {
            check.add(&part);
            out.write_all(&part).map_err(cannot_store(name))?;
            unsynced += part.len();
            if unsynced >= SYNC_BYTES && target.is_file() {
                bellwether_base::env::disk::sync_data(file).map_err(cannot_store(name))?;
                unsynced = 0;
            }
            bar.inc(part.len() as u64);
            received += part.len();
            if let Some(mib) = max_rate {
                let due = Duration::from_secs_f64(received as f64 / (f64::from(mib) * MIB));
                tokio::time::sleep(due.saturating_sub(began.elapsed())).await;
            }
        }
        Ok::<_, SaveError>(())
    };
    write_to(file, path, copy).await?;
    bar.finish_and_clear();
    check.end().map_err(cannot("save", name))?;
    let length = file.metadata().map_err(cannot("read", name))?.len();
    Ok(if target.is_file() { length } else { received as u64 })
}
