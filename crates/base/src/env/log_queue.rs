//! Standard error behind a bounded queue, so that logging never blocks a node.
//!
//! A container runtime that restarts, or a journal on a slow disk, stops reading, and the pipe fills up. A thread
//! that wrote to it directly would stop, and with it consensus. Here only the queue's own thread waits. Lines that
//! do not fit are dropped and counted, and the log says how many once it is read again.

use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// About ten thousand lines: hours of an ordinary log.
const MAX_BYTES: usize = 1 << 20;
/// The time that a process waits for its last lines before it ends without them.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

struct Queue {
    lines: Vec<u8>,
    /// The thread has taken lines, and has not written them yet.
    is_writing: bool,
}

static QUEUE: Mutex<Queue> = Mutex::new(Queue { lines: Vec::new(), is_writing: false });
static CHANGED: Condvar = Condvar::new();
static DROPPED: AtomicU64 = AtomicU64::new(0);

/// Each write must be whole lines.
pub struct LogQueue;

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock();
        if queue.lines.len() < MAX_BYTES {
            queue.lines.extend_from_slice(line);
            CHANGED.notify_all();
        } else {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread that writes the lines. A process calls this once.
pub fn start() -> io::Result<()> {
    std::thread::Builder::new().name("log".to_owned()).spawn(keep_writing).map(drop)
}

fn keep_writing() {
    let mut reported = 0;
    loop {
        let lines = {
            let mut queue = QUEUE.lock();
            queue.is_writing = false;
            CHANGED.notify_all();
            CHANGED.wait_while(&mut queue, |queue| queue.lines.is_empty());
            queue.is_writing = true;
            std::mem::take(&mut queue.lines)
        };
        // The queue has room again, and its next line is the first one after the gap.
        let lines_lost = dropped_lines() - reported;
        if lines_lost > 0 {
            reported += lines_lost;
            tracing::warn!(lines = lines_lost, "Dropped log lines, because standard error was not read");
        }

        // Nodes may share a pipe, which keeps only short writes whole.
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            if io::stderr().write_all(line).is_err() {
                DROPPED.fetch_add(1, Ordering::Relaxed);
                // A line about this would fail, too, and lead to the next one.
                reported += 1;
            }
        }
    }
}

/// The lines that have not reached standard error since the start of this process.
pub fn dropped_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Waits until all lines are written and `final_write` has returned, but for [`FLUSH_TIMEOUT`] at most.
pub fn finish(final_write: impl FnOnce() + Send + 'static) {
    let (done, finished) = std::sync::mpsc::channel();
    let finishing = move || {
        CHANGED.wait_while(&mut QUEUE.lock(), |queue| queue.is_writing || !queue.lines.is_empty());
        final_write();
        // The caller may have given up.
        let _ = done.send(());
    };
    if std::thread::Builder::new().name("last-words".to_owned()).spawn(finishing).is_ok() {
        let _ = finished.recv_timeout(FLUSH_TIMEOUT);
    }
}
