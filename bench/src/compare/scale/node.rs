//! The operations on a first and a second member of Bellwether or of etcd.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bellwether_etcd_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, RangeRequest, RangeResponse, SnapshotRequest,
};
use bellwether_load::target::etcd::grpc::Channel;
use bellwether_load::target::etcd::{DELETE_RANGE, EtcdTarget};
use bellwether_load::target::{Address, Driver};
use bellwether_testkit::{Cluster, free_ports};
use rustix::process::Signal;

use super::{VALUE_BYTES, fill};
use crate::compare::Compare;
use crate::compare::accepted;
use crate::compare::system::{ETCD_QUOTA, Kind, System};

pub const COMPACT: &str = "/etcdserverpb.KV/Compact";

pub struct Nodes<'a> {
    pub cluster: Cluster,
    pub system: &'a System,
    /// The directory with etcd's tools, which serve both systems.
    tools: PathBuf,
    peer_urls: [String; 2],
    pub scratch: PathBuf,
}

pub fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn etcd_cluster(program: &Path, dir: &Path, peer_urls: [String; 2]) -> Result<Cluster> {
    let names = vec!["etcd-1".to_owned(), "etcd-2".to_owned()];
    let etcd = program.to_owned();
    Cluster::other(program, dir, names, move |cluster, i| {
        let members: Vec<_> = (0..=i).map(|j| format!("{}={}", cluster.name(j), peer_urls[j])).collect();
        let mut command = Command::new(&etcd);
        command
            .env_clear()
            .args([ETCD_QUOTA, "--name", cluster.name(i), "--data-dir"])
            .arg(cluster.data_dir(i));
        command.args(["--listen-client-urls", &cluster.url(i), "--advertise-client-urls", &cluster.url(i)]);
        command.args(["--listen-peer-urls", &peer_urls[i], "--initial-advertise-peer-urls", &peer_urls[i]]);
        command.args(["--initial-cluster", &members.join(",")]);
        command.args(["--initial-cluster-state", if i == 0 { "new" } else { "existing" }]);
        Ok(command)
    })
}

impl<'a> Nodes<'a> {
    pub fn new(compare: &Compare, system: &'a System) -> Result<Self> {
        let dir = compare.dir.join("scale");
        let ports = free_ports(2);
        let peer_urls = [0, 1].map(|i| format!("http://127.0.0.1:{}", ports[i]));
        let cluster = match system.kind {
            Kind::Etcd => etcd_cluster(&system.program, &dir, peer_urls.clone())?,
            Kind::Bellwether | Kind::ZooKeeper => system.cluster_on_plain_disk(&dir)?,
        };
        let tools = compare.etcd.parent().context("--etcd names no file")?.to_owned();
        // Beside the nodes' directories, so that it is removed with them.
        let scratch = cluster.data_dir(0).with_file_name("scratch");
        std::fs::create_dir_all(&scratch)?;
        Ok(Self { cluster, system, tools, peer_urls, scratch })
    }

    /// Starts the first node alone, and waits until it accepts a write.
    pub async fn start_first(&self) -> Result<()> {
        self.launch_first()?;
        self.until_first_accepts().await
    }

    pub fn launch_first(&self) -> Result<()> {
        match self.system.kind {
            Kind::Etcd => self.cluster.launch(0)?,
            Kind::Bellwether | Kind::ZooKeeper => self.cluster.spawn_with(0, &self.cluster.env_alone(0)),
        }
        Ok(())
    }

    pub async fn until_first_accepts(&self) -> Result<()> {
        let first = EtcdTarget::new(&[self.cluster.url(0)], None)?;
        while accepted::by_any(&first).await.is_err() {
            self.cluster.check()?;
        }
        Ok(())
    }

    pub async fn stop_first(&self, signal: Signal) -> Result<()> {
        self.cluster.signal(0, signal)?;
        self.cluster.wait_end(0).await;
        Ok(())
    }

    pub async fn restart_first(&self, signal: Signal) -> Result<()> {
        self.stop_first(signal).await?;
        self.start_first().await
    }

    pub fn first(&self) -> Result<Address> {
        Address::parse(&self.cluster.url(0))
    }

    pub async fn connect(&self) -> Result<Channel> {
        Channel::open(&self.first()?, Driver::Runtime).await
    }

    pub async fn revision(&self) -> Result<i64> {
        let request = RangeRequest { key: "none".into(), ..RangeRequest::default() };
        let reply: RangeResponse = self.connect().await?.call("/etcdserverpb.KV/Range", &request).await?;
        Ok(reply.header.context("a reply without a header")?.revision)
    }

    pub async fn download_backup(&self, keys: u64) -> Result<()> {
        let call = "/etcdserverpb.Maintenance/Snapshot";
        let bytes = self.connect().await?.count_reply(call, &SnapshotRequest {}).await?;
        ensure!(bytes >= keys * VALUE_BYTES as u64, "the backup has only {bytes} bytes");
        Ok(())
    }

    pub async fn delete_half(&self, keys: u64) -> Result<()> {
        let half = DeleteRangeRequest { key: fill::key(0), range_end: fill::key(keys / 2), prev_kv: false };
        self.connect().await?.call(DELETE_RANGE, &half).await
    }

    /// Removes the whole history. A write comes first, because the tombstones of the newest revision would stay.
    pub async fn compact(&self) -> Result<()> {
        self.until_first_accepts().await?;
        let request = CompactionRequest { revision: self.revision().await?, physical: true };
        self.connect().await?.call(COMPACT, &request).await
    }

    /// Adds the second node, and waits until it answers a linearizable read.
    pub async fn join_second(&self) -> Result<()> {
        if self.system.kind == Kind::Etcd {
            run(self.etcdctl().args(["member", "add", "etcd-2", "--peer-urls", &self.peer_urls[1]]))?;
            self.cluster.launch(1)?;
        } else {
            self.cluster.spawn_with(1, &self.cluster.env_to_join(1, 0));
        }
        let second = EtcdTarget::new(&[self.cluster.url(1)], None)?;
        while accepted::everywhere(&second).await.is_err() {
            self.cluster.check()?;
        }
        Ok(())
    }

    fn etcdctl(&self) -> Command {
        let mut command = Command::new(self.tools.join("etcdctl"));
        command.args(["--command-timeout=20m", "--endpoints", &self.cluster.url(0)]);
        command
    }

    pub fn save_backup(&self) -> Result<()> {
        run(self.etcdctl().args(["snapshot", "save"]).arg(self.scratch.join("backup.db")))
    }

    /// Makes a data directory from the saved backup, with the system's own tool.
    pub fn restore_backup(&self) -> Result<()> {
        let tool =
            if self.system.kind == Kind::Etcd { &self.tools.join("etcdutl") } else { &self.system.program };
        let restored = self.scratch.join("restored");
        if restored.exists() {
            std::fs::remove_dir_all(&restored)?;
        }
        let mut command = Command::new(tool);
        command.args(["snapshot", "restore"]).arg(self.scratch.join("backup.db"));
        run(command.arg("--data-dir").arg(restored))
    }

    pub fn defragment(&self) -> Result<()> {
        run(self.etcdctl().arg("defrag"))
    }
}
