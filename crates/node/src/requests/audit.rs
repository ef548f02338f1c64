//! The audit log: a file with one JSON line for each change and each denial.
//!
//! A serving thread only appends its line to a buffer, which a worker writes in batches. No request waits for the file.
//! If the file cannot be written, lines wait in memory up to [`MAX_WAITING_BYTES`]. Further records are dropped, but
//! never silently: the node logs an error and counts them, and the file later gets a `lost` record in their place.
//!
//! Each record has the next sequence number, and each boot is enclosed by `start` and `stop`. So a reader also notices
//! the gaps that the node cannot report: after a crash, or when logrotate truncates the file.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::record::Record;
use super::{Finished, Kind};
use bellwether_base::at::timestamp;
use bellwether_base::env::lines::LineFile;
use bellwether_base::env::workers::Steps;
use bellwether_base::env::{Clock, World};
use bellwether_base::types::MemberName;

const TARGET: &str = "bellwether::audit";

/// About 80,000 records: seconds of the highest load, and hours of an ordinary one.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// Room for a typical record, so that its buffer does not grow.
const RECORD_BYTES: usize = 256;
/// A write that takes longer hangs. It must not keep the node from stopping.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A record about the log itself.
#[derive(Serialize)]
struct Mark {
    operation: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    records: Option<u64>,
}

/// The records that are not in the file yet.
struct PendingRecords {
    node: MemberName,
    clock: Arc<dyn Clock>,
    lines: Vec<u8>,
    /// The bytes that the worker has taken from `lines`, and has not written yet.
    taken_bytes: usize,
    /// The sequence number of the last line.
    sequence: u64,
    /// The records that were dropped since the last `lost` record, and since the start.
    unreported: u64,
    lost: u64,
    /// The time of the last line in milliseconds since 1970, and the text that lines of this time share.
    stamp: (u64, String),
    /// The error of the last attempt to write, and the start of the one that is under way.
    error: Option<io::ErrorKind>,
    writing_since: Option<Instant>,
}

impl PendingRecords {
    /// Adds the line, or counts it as lost. `object` is a JSON object with at least one field.
    fn add(&mut self, object: &[u8]) {
        // After a drop, nothing is added before the `lost` record, which therefore marks the place of the gap.
        if self.unreported == 0 && self.lines.len() + self.taken_bytes < MAX_WAITING_BYTES {
            return self.push(object);
        }
        self.unreported += 1;
        self.lost += 1;
    }

    fn push(&mut self, object: &[u8]) {
        let now_ms = self.clock.now_ms();
        if self.stamp.0 != now_ms {
            let time = timestamp(now_ms);
            // The name of a node needs no escapes.
            self.stamp = (now_ms, format!(r#"{{"time":"{time:.3}","node":"{}","seq":"#, self.node));
        }
        self.sequence += 1;
        self.lines.extend_from_slice(self.stamp.1.as_bytes());
        write!(self.lines, "{},", self.sequence).expect("a vector takes any bytes");
        self.lines.extend_from_slice(&object[1..]);
        self.lines.push(b'\n');
    }

    fn mark(&mut self, operation: &'static str, records: Option<u64>) {
        self.push(&json(&Mark { operation, records }));
    }

    fn report_gap(&mut self) {
        let records = std::mem::take(&mut self.unreported);
        if records > 0 {
            self.mark("lost", Some(records));
        }
    }
}

fn json(record: &impl Serialize) -> Vec<u8> {
    let mut object = Vec::with_capacity(RECORD_BYTES);
    serde_json::to_writer(&mut object, record).expect("a record has only string keys");
    object
}

/// The worker's part: moves lines from memory to the file.
struct Writer {
    file: LineFile,
    waiting: Arc<Mutex<PendingRecords>>,
    /// The lines that were taken from `waiting`. They stay here while the file cannot be written.
    taken: Vec<u8>,
}

impl Writer {
    fn write(&mut self) {
        // First the lines that an earlier attempt has left, then the new ones.
        let written = self.append().and_then(|()| {
            let mut waiting = self.waiting.lock();
            waiting.report_gap();
            std::mem::swap(&mut waiting.lines, &mut self.taken);
            waiting.taken_bytes = self.taken.len();
            drop(waiting);
            self.append()
        });

        let error = written.as_ref().err().map(io::Error::kind);
        let was_failing = std::mem::replace(&mut self.waiting.lock().error, error).is_some();
        match (&written, was_failing) {
            (Err(error), false) => tracing::error!(
                target: TARGET,
                %error,
                "Cannot write the audit log, so records wait in memory: free some space, or repair BELLWETHER_AUDIT_LOG_FILE"
            ),
            (Ok(()), true) => tracing::info!(target: TARGET, "Writing the audit log again"),
            _ => {}
        }
    }

    fn append(&mut self) -> io::Result<()> {
        let appended = self.file.append(&mut self.taken);
        self.waiting.lock().taken_bytes = self.taken.len();
        // The buffer may have grown while the disk was full.
        self.taken.shrink_to(MAX_WAITING_BYTES / 4);
        appended
    }
}

pub(crate) struct AuditLog {
    waiting: Arc<Mutex<PendingRecords>>,
    writer: Steps<()>,
    /// Changes that have begun and have no record yet.
    in_flight: AtomicU64,
}

impl AuditLog {
    pub(crate) fn open(path: &Path, node: &MemberName, world: &World) -> io::Result<Self> {
        let advice = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!("BELLWETHER_AUDIT_LOG_FILE: {error}; choose a file in a writable directory"),
            )
        };
        let file = LineFile::open(path).map_err(advice)?;
        let mut waiting = PendingRecords {
            node: node.clone(),
            clock: world.clock.clone(),
            lines: Vec::new(),
            taken_bytes: 0,
            sequence: 0,
            unreported: 0,
            lost: 0,
            stamp: (u64::MAX, String::new()),
            error: None,
            writing_since: None,
        };
        waiting.mark("start", None);

        let waiting = Arc::new(Mutex::new(waiting));
        let mut writer = Writer { file, waiting: waiting.clone(), taken: Vec::new() };
        // Before the first request, so that even an early crash leaves a `start` without a `stop`. A stream may block.
        if !LineFile::is_stream(path) {
            writer.write();
        }
        let writer = world.workers.steps("audit", move || writer.write());
        Ok(Self { waiting, writer, in_flight: AtomicU64::new(0) })
    }

    /// Counts a request that has a subject, until [`AuditLog::note`] gets it.
    pub(crate) fn expect_record(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note(&self, finished: &Finished<'_>) {
        if matches!(finished.request.kind, Kind::Write | Kind::Access) || finished.is_denied() {
            let object = json(&Record::of(finished));
            let mut waiting = self.waiting.lock();
            waiting.add(&object);
            let is_first_drop = waiting.unreported == 1;
            drop(waiting);
            if is_first_drop {
                tracing::error!(target: TARGET, "Dropping audit records, because too many wait for BELLWETHER_AUDIT_LOG_FILE");
            }
        }
        if finished.request.subject.is_some() {
            self.in_flight.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// The reason why records do not reach the file. It leaves out the path, which only `root` may know.
    pub(crate) fn error(&self) -> Option<String> {
        let waiting = self.waiting.lock();
        let hangs = waiting.writing_since.is_some_and(|since| since.elapsed() >= CLOSE_TIMEOUT);
        if hangs {
            Some("a write does not return".to_owned())
        } else {
            waiting.error.map(|kind| kind.to_string())
        }
    }

    pub(crate) fn lost(&self) -> u64 {
        self.waiting.lock().lost
    }

    /// Returns the number of bytes that still wait after one attempt to write them.
    pub(crate) async fn write(&self) -> usize {
        let waiting_bytes = || {
            let waiting = self.waiting.lock();
            waiting.lines.len() + waiting.taken_bytes + usize::from(waiting.unreported > 0)
        };
        if waiting_bytes() > 0 {
            self.waiting.lock().writing_since = Some(Instant::now());
            if let Err(error) = self.writer.next().await {
                tracing::error!(target: TARGET, %error, "Cannot write the audit log: restart this node");
            }
            self.waiting.lock().writing_since = None;
        }
        waiting_bytes()
    }

    /// Writes the `stop` record. The records of requests that are still under way would come too late, so they
    /// count as lost.
    pub(crate) async fn close(&self) {
        {
            let mut waiting = self.waiting.lock();
            waiting.unreported += self.in_flight.load(Ordering::Relaxed);
            waiting.report_gap();
            waiting.mark("stop", None);
        }
        if tokio::time::timeout(CLOSE_TIMEOUT, self.write()).await != Ok(0) {
            tracing::error!(target: TARGET, "The last audit records are lost: BELLWETHER_AUDIT_LOG_FILE cannot be written");
        }
    }
}
