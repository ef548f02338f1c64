//! Runs a program beside a cluster of three nodes, and kills the leader when the program asks for it.
//!
//! The program finds the nodes in `ENDPOINTS`. If it prints the line "kill the leader", the leader gets
//! SIGKILL, and the program receives a line that ends in the node's endpoint. The line "start it again"
//! starts this node again. All other lines are passed on.
//!
//! With TLS, the directory `CERTS` has the certificates of the nodes, and those of the clients `root` and
//! `alice`.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Access, Address, Target};
use bellwether_testkit::Cluster;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Programs, System, as_root};

/// The time after which a program counts as hanging. The program only waits for elections.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The time in which a cluster must elect a leader.
const ELECTED: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
pub struct WithCluster {
    /// Use etcd instead of Bellwether, to check the program itself
    #[arg(long)]
    on_etcd: bool,

    /// Use TLS, and require certificates from clients
    #[arg(long)]
    secured: bool,

    /// The program and its arguments
    #[arg(required = true, last = true)]
    command: Vec<String>,
}

impl WithCluster {
    /// Returns whether the program succeeded.
    pub async fn run(&self, programs: &Programs) -> Result<bool> {
        let certificates = self.secured.then(|| programs.certificates(true)).transpose()?;
        let cluster = match (&certificates, self.on_etcd) {
            (None, true) => programs.start_etcd(3, "etcd").await?,
            (None, false) => programs.start_bellwether().await?,
            (Some(made), true) => programs.start_secured(System::Etcd, made).await?,
            (Some(made), false) => programs.start_secured(System::Bellwether, made).await?,
        };
        let access = certificates.as_ref().map_or(Ok(Access::default()), as_root)?;
        let nodes = EtcdTarget::of(Address::parse_all_for(&cluster.urls(), &access)?, None);
        let (program, arguments) = self.command.split_first().context("no program")?;
        let mut child = Command::new(program)
            .args(arguments)
            .env("ENDPOINTS", cluster.urls().join(","))
            .envs(certificates.as_ref().map(|made| ("CERTS", made.dir())))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {program}"))?;
        let served = timeout(TIMEOUT, serve(&mut child, &cluster, &nodes)).await;
        served.context("it hangs")??;
        Ok(child.wait().await?.success())
    }
}

/// Carries out the requests of the program until its output ends.
async fn serve(child: &mut Child, cluster: &Cluster, nodes: &EtcdTarget) -> Result<()> {
    let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
    let mut answers = child.stdin.take().context("its input")?;
    let mut killed = None;
    while let Some(line) = lines.next_line().await? {
        let answer = match line.as_str() {
            "kill the leader" => {
                let leader = leader(nodes).await?;
                cluster.signal(leader, Signal::KILL)?;
                killed = Some(leader);
                format!("killed {}\n", cluster.urls()[leader])
            }
            "start it again" => {
                cluster.launch(killed.context("nobody was killed")?)?;
                "started\n".to_owned()
            }
            _ => {
                println!("{line}");
                continue;
            }
        };
        answers.write_all(answer.as_bytes()).await?;
    }
    Ok(())
}

/// The position of the node that reports itself as the leader.
async fn leader(nodes: &EtcdTarget) -> Result<usize> {
    let end = Instant::now() + ELECTED;
    loop {
        match nodes.leader().await {
            Err(_) if Instant::now() < end => sleep(PAUSE).await,
            leader => return leader,
        }
    }
}
