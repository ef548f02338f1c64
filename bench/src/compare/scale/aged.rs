//! A store whose keys were overwritten and compacted for a while, and the conditions in which its users run it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::slice::Chunks;

use anyhow::{Context, Result};
use bellwether_etcd_api::etcdserverpb::request_op::Request as Operation;
use bellwether_etcd_api::etcdserverpb::{CompactionRequest, PutRequest, RequestOp, TxnRequest, TxnResponse};
use bellwether_load::Values;
use bellwether_load::target::etcd::TXN;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rand::seq::index::sample;
use rustix::process::Signal;

use super::node::{COMPACT, Nodes, run};
use super::{SETTLE, VALUE_BYTES, fill};

/// Each round overwrites a quarter of the keys, and compacts the history before it.
pub const ROUNDS: u64 = 8;
/// etcd replays its log from its last snapshot, which it takes every 10,000 entries, whatever their size. Without these
/// writes, its start would read all the transactions that have built the store.
pub const SINGLE_WRITES: usize = 12_000;

/// A copy of the first node's data directory.
pub struct AgedStore(PathBuf);

impl AgedStore {
    /// Leaves the first node stopped, and without a directory.
    pub async fn make(nodes: &Nodes<'_>, keys: u64) -> Result<Self> {
        nodes.start_first().await?;
        let values = fill::run(&nodes.first()?, keys, VALUE_BYTES, false).await?.values;
        let mut rng = SmallRng::seed_from_u64(1);
        for round in 1..=ROUNDS {
            let revision = nodes.revision().await?;
            let chosen = sample(&mut rng, keys as usize, keys as usize / 4).into_vec();
            overwrite(nodes, chosen.chunks(fill::KEYS_PER_TXN as usize), &values, round).await?;
            let () =
                nodes.connect().await?.call(COMPACT, &CompactionRequest { revision, physical: true }).await?;
        }
        overwrite(nodes, [0; SINGLE_WRITES].chunks(1), &values, 0).await?;
        tokio::time::sleep(SETTLE).await;
        nodes.stop_first(Signal::TERM).await?;

        let copy = nodes.scratch.join("aged");
        fs::rename(nodes.cluster.data_dir(0), &copy)?;
        Ok(Self(copy))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Kills both nodes, and leaves the first with this store and the second with nothing.
    pub fn reset(&self, nodes: &Nodes<'_>) -> Result<()> {
        for i in 0..2 {
            nodes.cluster.kill9(i);
            let dir = nodes.cluster.data_dir(i);
            fs::create_dir_all(&dir)?;
            // The directory itself may be a link to a volume.
            run(Command::new("find").arg(dir.join(".")).args(["-mindepth", "1", "-delete"]))?;
        }
        run(Command::new("cp").arg("--archive").arg(self.0.join(".")).arg(nodes.cluster.data_dir(0)))
    }
}

async fn overwrite(nodes: &Nodes<'_>, batches: Chunks<'_, usize>, values: &Values, round: u64) -> Result<()> {
    let mut channel = nodes.connect().await?;
    for some in batches {
        let puts = some.iter().map(|number| PutRequest {
            key: fill::key(*number as u64),
            value: values.get(*number as u64 + round).clone(),
            ..PutRequest::default()
        });
        let success = puts.map(|put| RequestOp { request: Some(Operation::RequestPut(put)) }).collect();
        let _: TxnResponse = channel.call(TXN, &TxnRequest { success, ..TxnRequest::default() }).await?;
    }
    Ok(())
}

/// Drops all files below a directory from the page cache, as a reboot does.
pub fn empty_cache(dir: &Path) -> Result<()> {
    run(Command::new("sync").arg("--file-system").arg(dir))?;
    let forget = ["-type", "f", "-exec", "dd", "if={}", "iflag=nocache", "count=0", "status=none", ";"];
    run(Command::new("find").arg(dir.join(".")).args(forget))
}

/// A control group that limits the memory of its processes, including their page cache. They must end before it.
pub struct MemoryLimit(PathBuf);

impl MemoryLimit {
    pub fn new(mib: u64) -> Result<Self> {
        let (root, limit) = match Path::new("/sys/fs/cgroup/memory").is_dir() {
            true => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            false => ("/sys/fs/cgroup", "memory.max"),
        };
        let group = Self(Path::new(root).join(format!("bellwether-bench-{}", std::process::id())));
        fs::create_dir(&group.0).context("only root can limit memory")?;
        fs::write(group.0.join(limit), (mib << 20).to_string())?;
        Ok(group)
    }

    pub fn add(&self, pid: u32) -> Result<()> {
        fs::write(self.0.join("cgroup.procs"), pid.to_string()).context("limiting the memory of a node")
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
