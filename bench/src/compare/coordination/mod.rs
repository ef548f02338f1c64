//! The usual work of such a store: locks, sessions, watches and lists.
//!
//! Each system has one cluster for the whole run. In a round, the systems take short turns at each workload, because
//! the speed of a shared machine drifts within a minute.

mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use bellwether_load::probe::process::written_bytes;
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Access, Address};
use bellwether_testkit::{Certs, Cluster, NODES, etcd_version};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::client::{Client, Run};
use super::page::RunInfo;
use super::ratios::Results;
use super::system::{Kind, System};
use super::{Compare, accepted};
use crate::probe::memory::memory_mib;

/// A line of the page, and the client's workload for it.
struct Row {
    title: &'static str,
    workload: &'static str,
    clients: usize,
    has_zookeeper: bool,
}

const fn row(title: &'static str, workload: &'static str, clients: usize, has_zookeeper: bool) -> Row {
    Row { title, workload, clients, has_zookeeper }
}

const LISTS: [Row; 6] = [
    row("the keys of all pods, without values", "list-pod-names", 1, false),
    row("a tenth of the keys", "list-tenth", 1, false),
    row("all keys", "list-keys", 1, false),
    row("all pods", "list-pods", 1, false),
    row("a page of 500, 3 clients", "page", 3, false),
    row("a count, 3 clients", "count", 3, false),
];
const AT_FOLLOWER: [Row; 2] = [
    row("from a put to its event at a follower", "notify-follower", 1, true),
    row("a put, then a linearizable get at a follower", "read-back", 1, false),
];
const COORDINATION: [Row; 9] = [
    row("lock and unlock, alone", "lock", 1, true),
    row("lock and unlock, among 16", "lock", 16, true),
    row("lock and unlock, among 300", "lock", 300, true),
    row("the Go client's own mutex, among 16", "mutex", 16, false),
    row("one change to 500 watchers", "fan-out", 500, true),
    row("a watch that catches up with all pods", "replay", 1, false),
    row("register and revoke, 32 clients", "register", 32, true),
    row("one renewal at a time", "renew", 1, false),
    row("renewals, 64 clients", "renew", 64, false),
];
const SECURE: Row = row("put with TLS and a login, 64 clients on 3 connections", "put", 64, false);
const SESSIONS: &str = "1,000 idle sessions: written, GB per node and day";
/// Each of these clients keeps twenty sessions.
const SESSION_CLIENTS: usize = 50;
/// Each system writes what it has buffered within this time.
const SETTLE: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug, Serialize)]
struct Plan {
    rounds: usize,
    keys: u64,
    turn: Duration,
    /// The time of idle sessions in each round.
    idle: Duration,
}

#[derive(Debug, Serialize)]
pub struct Coordination {
    plan: Plan,
    circumstances: RunInfo,
    etcd_version: String,
    /// This version comes first.
    systems: Vec<Results<Round>>,
}

#[derive(Debug, Default, Serialize)]
struct Round {
    /// By the title of the row.
    per_second: BTreeMap<&'static str, f64>,
    /// The mean of the nodes.
    session_bytes_per_second: Option<f64>,
    /// Of the largest node, after the lists.
    memory_mib: Option<f64>,
}

/// One system, with its running cluster and its results.
struct Side<'a> {
    system: &'a System,
    cluster: Cluster,
    client: Client<'a>,
    /// The leader comes first.
    urls: Vec<String>,
    rounds: &'a mut [Round],
}

pub async fn run(compare: &Compare) -> Result<Coordination> {
    let program = compare.client.as_deref().context("--client must name the program from bench/client")?;
    let (usual_rounds, keys, turn_ms, idle_s) =
        if compare.quick { (1, 20_000, 300, 3) } else { (3, 200_000, 1500, 10) };
    let plan = Plan {
        rounds: compare.rounds.map_or(usual_rounds, usize::from),
        keys,
        turn: Duration::from_millis(turn_ms),
        idle: Duration::from_secs(idle_s),
    };
    let (circumstances, etcd_version) = (compare.circumstances().await?, etcd_version(&compare.etcd)?);
    let systems = compare.systems();
    let empty = |system: &System| Results {
        name: system.name.clone(),
        rounds: (0..plan.rounds).map(|_| Round::default()).collect(),
    };
    let mut results: Vec<_> = systems.iter().map(empty).collect();

    let mut sides = Vec::new();
    for (number, (system, results)) in systems.iter().zip(&mut results).enumerate() {
        let cluster = system.cluster(&compare.dir.join(format!("system-{number}")))?;
        let client = Client { program, kind: system.kind, keys };
        sides.push(Side { system, urls: cluster.urls(), cluster, client, rounds: &mut results.rounds });
    }
    start(&mut sides).await?;
    if compare.wants(SESSIONS) {
        measure_sessions(&mut sides, &plan).await?;
    }

    for side in sides.iter().filter(|side| side.system.kind != Kind::ZooKeeper) {
        side.client.fill(&side.urls, "fill-shuffled")?;
    }
    sleep(SETTLE).await;
    for row in LISTS.iter().filter(|row| compare.wants(row.title)) {
        take_turns(&mut sides, row, &plan, &[]).await?;
    }
    for side in sides.iter_mut().filter(|side| side.system.kind != Kind::ZooKeeper) {
        side.rounds[0].memory_mib = Some(memory_mib(&side.cluster)?);
    }
    for row in COORDINATION.iter().chain(&AT_FOLLOWER).filter(|row| compare.wants(row.title)) {
        take_turns(&mut sides, row, &plan, &[]).await?;
    }
    if compare.wants(SECURE.title) {
        measure_secure(sides, compare, &plan).await?;
    }

    Ok(Coordination { plan, circumstances, etcd_version, systems: results })
}

async fn start(sides: &mut [Side<'_>]) -> Result<()> {
    for Side { system, cluster, .. } in sides {
        cluster.launch_all()?;
        system.until_healthy(cluster).await.context(system.name.clone())?;
    }
    Ok(())
}

/// Each round begins with another system.
async fn take_turns(sides: &mut [Side<'_>], row: &Row, plan: &Plan, more_flags: &[String]) -> Result<()> {
    let own =
        [format!("-clients={}", row.clients), format!("-window={:?}", plan.turn), "-warmup=300ms".to_owned()];
    let flags = [&own, more_flags].concat();
    for round in 0..plan.rounds {
        for Side { system, cluster, client, urls, rounds } in &mut *sides {
            if system.kind == Kind::ZooKeeper && !row.has_zookeeper {
                continue;
            }
            // An earlier row may have caused an election. With TLS, each node has one connection anyway.
            if row.title != SECURE.title {
                let leader = system.leader(urls).await?;
                urls.rotate_left(leader);
            }
            let measured = client.start(urls, row.workload, &flags).and_then(|run| run.measure(cluster));
            let measured = measured.with_context(|| format!("{}: {}", system.name, row.title))?;
            eprintln!(
                "{}: {}: {:.1}/s, {:.0} µs of CPU time",
                row.title, system.name, measured.per_second, measured.cpu_us
            );
            rounds[round].per_second.insert(row.title, measured.per_second);
            cluster.check()?;
        }
        sides.rotate_left(1);
    }
    Ok(())
}

/// Bytes do not depend on the speed of the machine, so all systems are measured at once.
async fn measure_sessions(sides: &mut [Side<'_>], plan: &Plan) -> Result<()> {
    let flags = [format!("-clients={SESSION_CLIENTS}"), "-window=1h".to_owned()];
    let written = |side: &Side<'_>| side.cluster.pids().into_iter().map(written_bytes).sum::<Result<u64>>();
    for round in 0..plan.rounds {
        // The bytes depend on how many renewals coincide, which is decided when the clients start.
        let runs = sides.iter().map(|side| side.client.start(&side.urls, "sessions", &flags));
        let mut runs = runs.collect::<Result<Vec<_>>>()?;
        sleep(SETTLE).await;

        let (began, before) = (Instant::now(), sides.iter().map(written).collect::<Result<Vec<_>>>()?);
        sleep(plan.idle).await;
        for (side, before) in sides.iter_mut().zip(before) {
            let bytes = (written(side)? - before) as f64 / NODES as f64;
            side.rounds[round].session_bytes_per_second = Some(bytes / began.elapsed().as_secs_f64());
        }

        // The client ends if it loses a session. Afterwards the sessions expire, which must not disturb what follows.
        runs.iter_mut().try_for_each(Run::check)?;
        drop(runs);
        sleep(2 * SETTLE).await;
    }
    Ok(())
}

/// Replaces the clusters with ones that have TLS, also between the members, and authentication.
async fn measure_secure(mut sides: Vec<Side<'_>>, compare: &Compare, plan: &Plan) -> Result<()> {
    let certs = Certs::create(&compare.bellwether, &compare.dir.join("certs"), &[])?;
    let ca_file = format!("-ca-file={}", certs.path("ca.crt").display());
    let flags = [ca_file, "-user=writer:secret-of-the-benchmark".to_owned(), "-connections=3".to_owned()];

    sides.retain(|side| side.system.kind != Kind::ZooKeeper);
    for (number, side) in sides.iter_mut().enumerate() {
        side.cluster =
            side.system.cluster(&compare.dir.join(format!("secure-{number}")))?.with_tls(certs.clone(), None);
        side.urls = side.cluster.urls();
        let access = Access { tls: Some(certs.config("ca.crt", None)?.into()), token: None };
        let target = EtcdTarget::of(Address::parse_all_for(&side.urls, &access)?, None);
        accepted::start(&side.cluster, &target).await.context(side.system.name.clone())?;
        side.client.prepare(&side.urls, "add-user", &flags)?;
    }
    take_turns(&mut sides, &SECURE, plan, &flags).await
}
