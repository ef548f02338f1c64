//! Measures how many small durable writes per second the disk takes. This is the limit of any store that
//! acknowledges only durable writes, and the reference for its results.
//!
//! The writes are those of a log. The file is created and filled with zeros first, so that no write changes
//! its size. Then small records are written one after another, each followed by `fdatasync`.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use hdrhistogram::Histogram;

use bellwether_load::probe::latencies;

/// About the size of a 256-byte value with its frame.
const RECORD_BYTES: usize = 512;
/// Large enough for many writes, and small enough to be created quickly.
const FILE_BYTES: usize = 16 * 1024 * 1024;

pub struct Fsync {
    /// Syncs per second, summed over all writers.
    pub per_second: f64,
    pub p50_us: u64,
}

/// Writes and syncs for this long, and removes the files afterwards. Each writer has its own thread and its own
/// file.
pub fn probe(dir: &Path, writers: usize, window: Duration) -> Result<Fsync> {
    std::fs::create_dir_all(dir).with_context(|| format!("making {}", dir.display()))?;
    let mut files = Vec::with_capacity(writers);
    for number in 0..writers {
        files.push(Scratch::make(dir, number)?);
    }
    let began = Instant::now();
    let took = std::thread::scope(|scope| -> Result<Histogram<u64>> {
        let threads: Vec<_> =
            files.iter().map(|scratch| scope.spawn(move || sync_often(&scratch.file, window))).collect();
        let mut all = latencies()?;
        for thread in threads {
            let one = thread.join().map_err(|_| anyhow::anyhow!("a writer panicked"))??;
            all.add(one).context("equal histograms")?;
        }
        Ok(all)
    })?;
    let per_second = took.len() as f64 / began.elapsed().as_secs_f64();
    Ok(Fsync { per_second, p50_us: took.value_at_quantile(0.5) })
}

fn sync_often(file: &File, window: Duration) -> Result<Histogram<u64>> {
    let mut took = latencies()?;
    let record = [0x5a; RECORD_BYTES];
    let until = Instant::now() + window;
    let mut offset = 0;
    while Instant::now() < until {
        let began = Instant::now();
        file.write_all_at(&record, offset)?;
        file.sync_data()?;
        took.saturating_record(u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX).max(1));
        offset = (offset + RECORD_BYTES as u64) % FILE_BYTES as u64;
    }
    Ok(took)
}

/// A file that is removed when it goes out of scope.
struct Scratch {
    file: File,
    path: std::path::PathBuf,
}

impl Scratch {
    fn make(dir: &Path, number: usize) -> Result<Self> {
        let path = dir.join(format!("fsync-probe-{}-{number}", std::process::id()));
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(&path)
            .with_context(|| format!("making {}", path.display()))?;
        let scratch = Self { file, path };
        scratch.file.write_all_at(&vec![0; FILE_BYTES], 0).context("filling the probe's file")?;
        scratch.file.sync_all()?;
        Ok(scratch)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // A remaining file does no harm, because the directory is for temporary files.
        let _ = std::fs::remove_file(&self.path);
    }
}
