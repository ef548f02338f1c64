//! Describes the disk of a run, without which the time of a write means little.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Route, Session, Target};
use bellwether_testkit::{Cluster, Volume, block_device};
use bytes::Bytes;
use serde::Serialize;

use super::accepted;
use super::ratios::median;
use crate::number::number;

/// The number of writes in each sample.
const WRITES: u32 = 1000;

#[derive(Debug, Default, Serialize)]
pub struct Disk {
    pub is_volume: bool,
    file_system: String,
    bare_write_ms: f64,
    /// `None` if the kernel does not count them.
    flushes_per_write: Option<f64>,
}

impl Disk {
    /// Measures the disk of the first node, which it starts alone, so that no other node shares its flushes.
    pub async fn measure(cluster: Cluster, is_volume: bool) -> Result<Self> {
        let target = EtcdTarget::new(&[cluster.url(0)], None)?;
        cluster.spawn_with(0, &cluster.env_alone(0));
        accepted::by_any(&target).await?;

        // The first sample only waits out the zeroing of the log.
        flushes_per_write(&cluster, &target).await?;
        let flushes_per_write = flushes_per_write(&cluster, &target).await?;

        cluster.kill9(0);
        let dir = cluster.data_dir(0);
        Ok(Self {
            is_volume,
            file_system: file_system(&dir)?,
            bare_write_ms: bare_write_ms(&dir)?,
            flushes_per_write,
        })
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_volume {
            true => write!(f, "Each node has its own modelled cloud volume, with {}.", Volume::LIMITS)?,
            false => write!(f, "The nodes share the machine's disk.")?,
        }
        write!(
            f,
            " The file system is {}, and a bare synced write of 4 KiB takes {:.2} ms. Flushes for each write of a \
            single Bellwether node: {}.",
            self.file_system,
            self.bare_write_ms,
            number(self.flushes_per_write, 2),
        )
    }
}

async fn flushes_per_write(cluster: &Cluster, target: &EtcdTarget) -> Result<Option<f64>> {
    let mut session = target.session(Route::Node(0)).await?;
    let before = cluster.flushes();
    for _ in 0..WRITES {
        session.put("flushed", &Bytes::from_static(b"1")).await?;
    }
    Ok(cluster.flushes_since(before).map(|flushes| flushes / f64::from(WRITES)))
}

/// The median time to overwrite a block and `fdatasync` it.
fn bare_write_ms(dir: &Path) -> Result<f64> {
    let file = File::create(dir.join("bare"))?;
    let mut times = Vec::new();
    for _ in 0..WRITES {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], 0)?;
        file.sync_data()?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    median(&times).context("no sample")
}

fn file_system(dir: &Path) -> Result<String> {
    let journal = block_device(dir).and_then(|device| {
        fs::read_to_string(Path::new("/sys/fs/ext4").join(device.file_name()?).join("journal_task")).ok()
    });
    Ok(match journal.as_deref().map(str::trim) {
        Some("<none>") => "ext4 without a journal".to_owned(),
        Some(_) => "ext4 with a journal".to_owned(),
        None => {
            let said = Command::new("stat").args(["--file-system", "--format=%T"]).arg(dir).output()?;
            String::from_utf8(said.stdout)?.trim().to_owned()
        }
    })
}
