//! The operations on a first and a second member whose commands differ between Bellwether and etcd.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_testkit::{Cluster, free_ports};

use crate::compare::Compare;
use crate::compare::accepted;
use crate::compare::system::{ETCD_QUOTA, Kind, System};

pub struct Nodes<'a> {
    pub cluster: Cluster,
    system: &'a System,
    /// The directory with etcd's tools, which serve both systems.
    tools: PathBuf,
    peer_urls: [String; 2],
    scratch: PathBuf,
}

fn run(command: &mut Command) -> Result<()> {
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
            Kind::Bellwether | Kind::ZooKeeper => system.cluster(&dir)?,
        };
        let tools = compare.etcd.parent().context("--etcd names no file")?.to_owned();
        // Beside the nodes' directories, so that it is removed with them.
        let scratch = cluster.data_dir(0).with_file_name("scratch");
        std::fs::create_dir_all(&scratch)?;
        Ok(Self { cluster, system, tools, peer_urls, scratch })
    }

    /// Starts the first node alone, and waits until it accepts a write.
    pub async fn start_first(&self) -> Result<()> {
        match self.system.kind {
            Kind::Etcd => self.cluster.launch(0)?,
            Kind::Bellwether | Kind::ZooKeeper => self.cluster.spawn_with(0, &self.cluster.env_alone(0)),
        }
        accepted::by_any(&EtcdTarget::new(&[self.cluster.url(0)], None)?).await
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
        let mut command = Command::new(tool);
        command.args(["snapshot", "restore"]).arg(self.scratch.join("backup.db"));
        run(command.arg("--data-dir").arg(self.scratch.join("restored")))
    }

    pub fn defragment(&self) -> Result<()> {
        run(self.etcdctl().arg("defrag"))
    }
}
