//! The clusters that are compared: real processes on this machine, which end when they are dropped.
//!
//! The reference may skip its fsyncs, because its answers do not depend on them, and the machine has other
//! work.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_etcd_api::etcdserverpb::cluster_client::ClusterClient;
use bellwether_etcd_api::etcdserverpb::kv_client::KvClient;
use bellwether_etcd_api::etcdserverpb::{MemberListRequest, RangeRequest};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Access, Address, Target};
use bellwether_testkit::{Certs, Cluster, NODES, SECRET, WAIT_TIMEOUT, built};
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Endpoint;

/// The pause between two checks whether a cluster serves.
const PAUSE: Duration = Duration::from_millis(50);
const TRY: Duration = Duration::from_secs(2);
/// The answers do not depend on fsyncs.
const ETCD_FLAGS: [&str; 1] = ["--unsafe-no-fsync"];
/// Long timeouts, because compilers may run on the same machine and these tests need no elections.
const SETTINGS: [(&str, &str); 3] = [("HEARTBEAT_MS", "100"), ("ELECTION_TIMEOUT_MS", "1000"), SECRET];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    Bellwether,
    Etcd,
}

impl System {
    fn name(self) -> &'static str {
        match self {
            Self::Bellwether => "bellwether",
            Self::Etcd => "etcd",
        }
    }
}

/// The paths of the programs.
#[derive(Clone, Debug, clap::Args)]
pub struct Programs {
    /// The etcd program [default: where tests/etcd/run puts it, in the target directory]
    #[arg(long, global = true, env = "ETCD", value_name = "FILE")]
    etcd: Option<PathBuf>,

    /// The bellwether program [default: beside this one]
    #[arg(long, global = true, env = "BELLWETHER", value_name = "FILE")]
    bellwether: Option<PathBuf>,

    /// The directory for the data of the clusters
    #[arg(long, global = true, default_value_os_t = std::env::temp_dir(), value_name = "DIR")]
    dir: PathBuf,
}

impl Programs {
    pub fn etcd(&self) -> Result<PathBuf> {
        let usual = built("../etcd/etcd-3.7.3/etcd")?;
        let etcd = self.etcd.clone().unwrap_or(usual);
        ensure!(etcd.is_file(), "no etcd at {}: `tests/etcd/run prepare` gets it", etcd.display());
        Ok(etcd)
    }

    fn bellwether(&self) -> Result<PathBuf> {
        let bellwether = self.bellwether.clone().unwrap_or(built("bellwether")?);
        ensure!(bellwether.is_file(), "no bellwether at {}: build it first", bellwether.display());
        Ok(bellwether)
    }

    /// Starts three nodes of Bellwether.
    pub async fn start_bellwether(&self) -> Result<Cluster> {
        started(Cluster::bellwether(&self.bellwether()?, &self.place("bellwether"), &SETTINGS)?).await
    }

    /// Starts a cluster of etcd with this number of members, in a directory with this name.
    pub async fn start_etcd(&self, members: usize, name: &str) -> Result<Cluster> {
        started(Cluster::etcd(&self.etcd()?, &self.place(name), members, &ETCD_FLAGS)?).await
    }

    /// Starts three nodes with TLS. Returns when they have a leader.
    pub async fn start_secured(&self, system: System, certs: &Certs) -> Result<Cluster> {
        // A cluster without TLS may run at the same time.
        let dir = self.place(&format!("{}-tls", system.name()));
        let cluster = match system {
            System::Bellwether => Cluster::bellwether(&self.bellwether()?, &dir, &SETTINGS)?,
            System::Etcd => Cluster::etcd(&self.etcd()?, &dir, NODES, &ETCD_FLAGS)?,
        };
        let cluster = cluster.with_tls(certs.clone(), None);
        cluster.launch_all()?;
        let nodes = Address::parse_all_for(&cluster.urls(), &as_root(certs)?)?;
        let (target, end) = (EtcdTarget::of(nodes, None), Instant::now() + WAIT_TIMEOUT);
        while let Err(error) = target.leader().await {
            cluster.check()?;
            ensure!(Instant::now() < end, "no leader: {error:#}");
            sleep(PAUSE).await;
        }
        Ok(cluster)
    }

    /// Creates certificates, also for the clients root and alice.
    pub fn certificates(&self, asks_clients: bool) -> Result<Certs> {
        let certs = Certs::create(&self.bellwether()?, &self.place("certificates"), &["root", "alice"])?;
        Ok(if asks_clients { certs.with_client_cert_auth() } else { certs })
    }

    fn place(&self, name: &str) -> PathBuf {
        self.dir.join(format!("bellwether-parity-{}-{name}", std::process::id()))
    }
}

/// The access for clients that trust the nodes and show root's certificate.
pub fn as_root(certs: &Certs) -> Result<Access> {
    Ok(Access { tls: Some(certs.config("ca.crt", Some("root"))?.into()), token: None })
}

async fn started(cluster: Cluster) -> Result<Cluster> {
    cluster.launch_all()?;
    for url in cluster.urls() {
        serves(&cluster, &url).await.with_context(|| format!("waiting for {url}"))?;
    }
    Ok(cluster)
}

/// Returns when this node answers reads and knows the client URL of each member.
async fn serves(cluster: &Cluster, url: &str) -> Result<()> {
    let members = cluster.len();
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        cluster.check()?;
        match timeout(TRY, is_complete(url, members)).await {
            Ok(Ok(true)) => return Ok(()),
            Ok(Err(error)) if Instant::now() > end => return Err(error),
            _ if Instant::now() > end => anyhow::bail!("it knows too few members"),
            _ => sleep(PAUSE).await,
        }
    }
}

/// Whether the node knows all members, because members exchange their addresses only after they have started
/// to serve.
async fn is_complete(url: &str, members: usize) -> Result<bool> {
    let channel = Endpoint::from_shared(url.to_owned())?.connect().await?;
    let read = RangeRequest { key: b"ready".as_slice().into(), ..RangeRequest::default() };
    KvClient::new(channel.clone()).range(read).await?;
    let list = ClusterClient::new(channel).member_list(MemberListRequest::default()).await?.into_inner();
    let reachable = list.members.iter().filter(|member| !member.client_ur_ls.is_empty());
    Ok(reachable.count() == members)
}
