//! Counts the instructions that a cluster executes for one request, in this version and in the last release.
//!
//! Timings vary by a third on a shared machine, so a feature that adds a tenth to each request goes unseen in them.
//! Here the nodes run under callgrind, and one client sends one request at a time. So batches have the same size in
//! every run, and the counts repeat within a few percent. The kernel's instructions do not count, and the size of
//! batches under load is left to `compare`.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::http::{Body, HttpTarget};
use bellwether_load::target::{Access, Address, Freshness, Route, Session, Swap, Target};
use bellwether_testkit::{Cluster, NODES};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::compare::accepted;
use crate::number::{count, number};

/// The most instructions of a request, relative to the last release. It leaves room for the noise of the timers.
const MAX_RATIO: f64 = 1.10;
const KEYS: usize = 1000;
/// valgrind translates code when it first runs, so these requests are slow, and heartbeats would count for more.
const WARM_UP_KEYS: usize = 100;
/// Only the cheapest part of the gets counts, because the others may include the flush of the puts before them.
/// A write counts in full, because its flush belongs to it.
const GET_PARTS: usize = 5;
const VALUE_BYTES: usize = 256;
/// A node under callgrind is some thirty times slower, which must not look like a lost leader. Rare heartbeats also
/// keep the counts from depending on the duration of the run.
const SETTINGS: [(&str, &str); 3] =
    [("ELECTION_TIMEOUT_MS", "5000"), ("HEARTBEAT_MS", "500"), bellwether_testkit::SECRET];
/// Runs a node under callgrind. valgrind removes the vDSO, but `prctl(PR_GET_AUXV)` still gives its address, at which
/// rustix would crash. So strace lets that call fail, and rustix reads valgrind's `/proc/self/auxv` instead. A node
/// gets no `PATH`, so the shell exports its default one.
const WRAPPER: &str = r#"#!/bin/sh
export PATH
exec strace -D -f --seccomp-bpf -o /dev/null -e trace=prctl -e inject=prctl:error=EINVAL \
    valgrind --quiet --tool=callgrind --fair-sched=yes --callgrind-out-file="${0%/*}/%p" \
    --vgdb-prefix="${0%/*}/vgdb" "${0%/*}/bellwether" "$@"
"#;

/// Compares the instructions per request of two programs
#[derive(Debug, clap::Args)]
pub struct RequestCost {
    /// The Bellwether binary
    #[arg(long, value_name = "PATH")]
    bellwether: PathBuf,

    /// The binary of the last release
    #[arg(long, value_name = "PATH")]
    before: PathBuf,

    /// A directory for the clusters, and for callgrind's profiles
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
}

#[derive(Clone, Copy)]
enum Request {
    Put,
    Get,
    Swap,
}

/// The requests that are counted on one cluster.
struct Workload {
    name: &'static str,
    nodes: usize,
    requests: &'static [(&'static str, Request)],
}

const WRITES: Workload = Workload {
    name: "writes",
    nodes: NODES,
    requests: &[("put", Request::Put), ("compare-and-swap", Request::Swap)],
};
/// A leader asks a second follower to confirm a read if the first takes 2 ms, which is about what it takes under
/// callgrind. With three nodes, the count would therefore vary by a fifth with the speed of the machine.
const READS: Workload = Workload { name: "reads", nodes: 2, requests: &[("linearizable get", Request::Get)] };
/// The prefix of the keys that the gets find. Their puts are not counted.
const READ_KEYS: &str = "read";

/// The name of a request, and the instructions of all nodes for it.
type Costs = Vec<(String, u64)>;

impl RequestCost {
    pub async fn run(self) -> Result<()> {
        let now = measure(&self.bellwether, &self.dir.join("now")).await.context("this version")?;
        let before = measure(&self.before, &self.dir.join("before")).await.context("the last release")?;

        println!("{:36}{:>12}{:>14}{:>8}", "instructions per request", "now", "last release", "ratio");
        let mut too_costly = Vec::new();
        for ((name, now), (_, before)) in now.into_iter().zip(before) {
            let ratio = now as f64 / before as f64;
            println!("{name:36}{:>12}{:>14}{:>8}", count(now), count(before), number(Some(ratio), 2));
            if ratio > MAX_RATIO {
                too_costly.push(name);
            }
        }
        ensure!(
            too_costly.is_empty(),
            "more than {MAX_RATIO} times the instructions of the last release: {}. \
            `callgrind_annotate` reads the profiles in {}",
            too_costly.join("; "),
            self.dir.display()
        );
        Ok(())
    }
}

async fn measure(program: &Path, dir: &Path) -> Result<Costs> {
    let mut costs = Vec::new();
    for workload in [WRITES, READS] {
        costs.extend(measure_cluster(program, &dir.join(workload.name), &workload).await?);
    }
    Ok(costs)
}

async fn measure_cluster(program: &Path, dir: &Path, workload: &Workload) -> Result<Costs> {
    let profiles = dir.join("profiles");
    let wrapper = write_wrapper(program, &profiles)?;
    let cluster = Cluster::bellwether(&wrapper, &dir.join("cluster"), &SETTINGS)?;
    let urls = start(&cluster, workload.nodes).await?;

    let etcd = EtcdTarget::new(&urls, None)?;
    let http = HttpTarget::new(&urls, Body::Json, None)?;
    accepted::until_healthy(&etcd).await?;
    if workload.requests.iter().any(|(_, request)| matches!(request, Request::Get)) {
        send(&mut etcd.session(Route::Leader).await?, Request::Put, &keys(READ_KEYS)).await?;
    }

    let mut callgrind = Callgrind { pids: cluster.pids(), profiles, dumps: 0 };
    let follower = Route::Node((etcd.leader().await? + 1) % workload.nodes);
    let mut costs = workload.count("gRPC", etcd.session(Route::Leader).await?, &mut callgrind).await?;
    costs.extend(workload.count("gRPC, follower", etcd.session(follower).await?, &mut callgrind).await?);
    costs.extend(workload.count("HTTP", http.session(Route::Leader).await?, &mut callgrind).await?);

    let access = log_in(&cluster, etcd.leader().await?).await?;
    let secured = EtcdTarget::of(Address::parse_all_for(&urls, &access)?, None);
    costs.extend(workload.count("gRPC, login", secured.session(Route::Leader).await?, &mut callgrind).await?);
    cluster.check()?;
    Ok(costs)
}

/// Starts the cluster, and removes all but the first `nodes` members. Returns the addresses of those.
async fn start(cluster: &Cluster, nodes: usize) -> Result<Vec<String>> {
    let mut urls = cluster.urls();
    let all = EtcdTarget::new(&urls, None)?;
    cluster.launch_all()?;
    accepted::until_healthy(&all).await?;

    for node in nodes..cluster.len() {
        let path = format!("/v1/members/{}", cluster.name(node));
        let response = cluster.delete(all.leader().await?, &path).await;
        ensure!(response.status == 200, "{path}: {}", response.text());
        cluster.kill9(node);
    }
    urls.truncate(nodes);
    Ok(urls)
}

/// Turns authentication on, and logs in as an application would.
async fn log_in(cluster: &Cluster, node: usize) -> Result<Access> {
    let user = "billing-service";
    let mut reply = Value::Null;
    for (path, body) in [
        ("user/add", json!({"name": "root", "options": {"no_password": true}})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/add", json!({"name": user, "password": user})),
        ("user/grant", json!({"user": user, "role": "root"})),
        ("enable", json!({})),
        ("authenticate", json!({"name": user, "password": user})),
    ] {
        let response = cluster.post(node, &format!("/v3/auth/{path}"), &body.to_string()).await;
        ensure!(response.status == 200, "{path}: {}", response.text());
        reply = response.json();
    }
    let token = reply["token"].as_str().context("the login has no token")?;
    Ok(Access { tls: None, token: Some(token.parse()?) })
}

impl Workload {
    async fn count(
        &self,
        title: &str,
        mut session: impl Session,
        callgrind: &mut Callgrind,
    ) -> Result<Costs> {
        let mut costs = Vec::new();
        for &(name, request) in self.requests {
            let (keys, parts) = match request {
                Request::Get => (keys(READ_KEYS), GET_PARTS),
                Request::Put | Request::Swap => (keys(&title.replace(", ", "-")), 1),
            };
            let (warm_up_keys, counted_keys) = keys.split_at(WARM_UP_KEYS);
            send(&mut session, request, warm_up_keys).await?;
            callgrind.take_count()?;

            let mut least = u64::MAX;
            for part in counted_keys.chunks(KEYS / parts) {
                send(&mut session, request, part).await?;
                least = least.min(callgrind.take_count()? / part.len() as u64);
            }
            costs.push((format!("{title}: {name}"), least));
        }
        Ok(costs)
    }
}

fn keys(prefix: &str) -> Vec<String> {
    (0..WARM_UP_KEYS + KEYS).map(|number| format!("{prefix}-{number:05}")).collect()
}

async fn send(session: &mut impl Session, request: Request, keys: &[String]) -> Result<()> {
    let value = Bytes::from(format!("\"{}\"", "v".repeat(VALUE_BYTES - 2)));
    for key in keys {
        match request {
            Request::Put => session.put(key, &value).await?,
            Request::Get => ensure!(session.get(key, Freshness::Linearizable).await?, "{key} is missing"),
            Request::Swap => {
                let swap = session.swap(&format!("new-{key}"), &value, 0).await?;
                ensure!(matches!(swap, Swap::Done(_)), "new-{key} exists already");
            }
        }
    }
    Ok(())
}

/// Makes the directory `profiles` anew, with a script that runs the program under callgrind. Returns that script.
fn write_wrapper(program: &Path, profiles: &Path) -> Result<PathBuf> {
    if profiles.exists() {
        std::fs::remove_dir_all(profiles)?;
    }
    std::fs::create_dir_all(profiles)?;
    // The script finds both paths beside itself, so neither needs quoting.
    let program = program.canonicalize().with_context(|| format!("looking for {}", program.display()))?;
    std::os::unix::fs::symlink(program, profiles.join("bellwether"))?;

    let wrapper = profiles.canonicalize()?.join("run");
    std::fs::write(&wrapper, WRAPPER)?;
    std::fs::set_permissions(&wrapper, PermissionsExt::from_mode(0o755))?;
    Ok(wrapper)
}

/// The counters of running nodes.
struct Callgrind {
    pids: Vec<u32>,
    profiles: PathBuf,
    /// callgrind numbers the profiles of each process from 1.
    dumps: u32,
}

impl Callgrind {
    /// The instructions of all nodes since the last call.
    fn take_count(&mut self) -> Result<u64> {
        self.dumps += 1;
        // By default, the pipes are in `TMPDIR`, which the nodes do not inherit.
        let pipes = format!("--vgdb-prefix={}", self.profiles.join("vgdb").display());

        let mut instructions = 0;
        for pid in &self.pids {
            // vgdb must not interrupt the node with ptrace, which strace uses. A node's timers wake it anyway.
            let vgdb = Command::new("vgdb")
                .args([&pipes, &format!("--pid={pid}"), "--max-invoke-ms=0", "dump"])
                .output();
            let vgdb = vgdb.context("starting vgdb, which comes with valgrind")?;
            ensure!(vgdb.status.success(), "vgdb: {}", String::from_utf8_lossy(&vgdb.stderr));

            let path = self.profiles.join(format!("{pid}.{}", self.dumps));
            let profile =
                std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
            instructions += total(&profile).with_context(|| format!("{} has no count", path.display()))?;
        }
        Ok(instructions)
    }
}

/// `None` for 0 too, because a ratio of zeros would pass any limit.
fn total(profile: &str) -> Option<u64> {
    let total = profile.lines().rev().find_map(|line| line.strip_prefix("totals: "))?;
    total.trim().parse().ok().filter(|total| *total > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_profile_has_a_total() {
        assert_eq!(total("events: Ir\nsummary: 42\n\nfn=(1) main\n0 42\n\ntotals: 42\n"), Some(42));
        assert_eq!(total("events: Ir\nsummary: 42\n\nfn=(1) main\n"), None);
        assert_eq!(total("totals: 0\n"), None);
    }
}
