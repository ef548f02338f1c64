//! A ZooKeeper ensemble with the settings of its sample configuration, which syncs every write.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_testkit::{Cluster, NODES, free_ports};

use super::accepted;

/// The serial collector suits a machine with two cores.
pub const JVM_FLAGS: [&str; 2] = ["-Xmx1g", "-XX:+UseSerialGC"];
const SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nforceSync=yes\nadmin.enableServer=false\n\
    maxClientCnxns=0\nclientPortAddress=127.0.0.1\n";
/// The time in which a node must report its role.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Prepares three nodes in `dir`.
pub fn cluster(jars: &Path, dir: &Path) -> Result<Cluster> {
    let ports = free_ports((2 * NODES).try_into()?);
    let server = |i: usize| format!("server.{i}=127.0.0.1:{}:{}\n", ports[2 * i], ports[2 * i + 1]);
    let servers: String = (0..NODES).map(server).collect();

    let class_path = jars.join("*");
    let names = (1..=NODES).map(|number| format!("zookeeper-{number}")).collect();
    Cluster::other(jars, dir, names, move |cluster, i| {
        let data = cluster.data_dir(i);
        let (config, port) = (data.join("zoo.cfg"), cluster.port(i));
        std::fs::create_dir_all(&data)?;
        std::fs::write(data.join("myid"), i.to_string())?;
        std::fs::write(
            &config,
            format!("{SETTINGS}{servers}dataDir={}\nclientPort={port}\n", data.display()),
        )?;

        let mut java = Command::new("java");
        java.args(JVM_FLAGS).arg("-cp").arg(&class_path);
        java.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain").arg(config);
        Ok(java)
    })
}

/// The version in the name of the server's jar.
pub fn version(jars: &Path) -> Result<String> {
    let mut names = std::fs::read_dir(jars)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let version = |name: String| Some(name.strip_prefix("zookeeper-jute-")?.strip_suffix(".jar")?.to_owned());
    names.find_map(version).with_context(|| format!("{} has no jars of ZooKeeper", jars.display()))
}

pub fn leader(urls: &[String]) -> Result<usize> {
    urls.iter().position(|url| role(url).is_ok_and(|role| role == "leader")).context("no node leads")
}

pub async fn until_healthy(urls: &[String]) -> Result<()> {
    let all_serve = async || urls.iter().try_for_each(|url| role(url).map(drop));
    accepted::retry(START_TIMEOUT, Duration::from_millis(100), all_serve).await
}

/// Asks with the command `srvr`. A node has a role only while it serves clients.
fn role(url: &str) -> Result<String> {
    let mut node = TcpStream::connect(url.trim_start_matches("http://"))?;
    node.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    node.write_all(b"srvr")?;

    let mut answer = String::new();
    node.read_to_string(&mut answer)?;
    let role = answer.lines().find_map(|line| line.strip_prefix("Mode: "));
    Ok(role.with_context(|| format!("{url} says: {answer}"))?.to_owned())
}
