//! Heavy requests: how long they take, and how they affect other clients.
//!
//! Every [`Case`] runs on a new cluster of each system, one after the other:
//!
//! 1. [`fill`] writes the keys for the requests.
//! 2. An [`Observer`] begins to write, like an unrelated client.
//! 3. [`requests`] sends the requests, all at once, and waits for the responses.
//! 4. The observer ends when its writes are accepted again, and reports what it has seen.
//!
//! A request that is refused or takes too long is a result, and so is a cluster that cannot be filled. The
//! run then continues. Every wait has a limit.

mod cases;
pub mod fill;
pub mod observer;
mod report;
mod requests;

use std::time::Duration;

use anyhow::{Result, ensure};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Address, Target};
use bellwether_testkit::{Cluster, etcd_version};
use serde::Serialize;
use tokio::time::sleep;

use super::page::RunInfo;
use super::system::Kind;
use super::{Compare, accepted};

use cases::{Case, Request};
use observer::{Observations, Observer};
use requests::Responses;

/// The pause after a fill, for background work, and before the requests, for the start of the observer.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// The time for an election after a fill.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize)]
pub struct HeavyRequests {
    circumstances: RunInfo,
    etcd_version: String,
    rows: Vec<Row>,
}

/// The results of one case.
#[derive(Debug, Serialize)]
struct Row {
    title: String,
    /// By the name of the system. etcd is missing for requests that it does not have.
    systems: Vec<(String, CaseResult)>,
}

/// The measurements of one system, or the reason why there are none.
type CaseResult = Result<Measured, String>;

#[derive(Debug, Serialize)]
struct Measured {
    answers: Responses,
    seen: Observations,
    /// The exit of a server that should have continued.
    ended: Option<String>,
}

pub async fn run(compare: &Compare) -> Result<HeavyRequests> {
    let etcd_version = etcd_version(&compare.etcd)?;
    let cases: Vec<Case> = Case::all(compare.quick).filter(|case| compare.wants(&case.title())).collect();
    ensure!(!cases.is_empty(), "no row has the text of --only in its name");
    let dir = compare.dir.join("heavy");
    let mut rows = Vec::new();
    for case in cases {
        let title = case.title();
        let mut systems = Vec::new();
        for system in compare
            .systems()
            .into_iter()
            .filter(|system| case.is_supported_by_etcd() || system.kind != Kind::Etcd)
        {
            let found = found(system.cluster(&dir)?, case, &format!("{}: {title}", system.name)).await;
            systems.push((system.name, found));
        }
        rows.push(Row { title, systems });
    }
    Ok(HeavyRequests { circumstances: compare.circumstances().await?, etcd_version, rows })
}

async fn found(cluster: Cluster, case: Case, title: &str) -> CaseResult {
    eprintln!("{title}");
    let found = measure(cluster, case).await.map_err(|error| format!("{error:#}"));
    eprintln!("{}", serde_json::to_string(&found).unwrap_or_default());
    found
}

async fn measure(cluster: Cluster, case: Case) -> Result<Measured> {
    let target = EtcdTarget::new(&cluster.urls(), None)?;
    accepted::start(&cluster, &target).await?;
    let leader = &leader_first(&cluster, &target).await?[0];
    let filled = fill::run(leader, case.keys, case.value_bytes, case.request == Request::Revoke).await?;
    sleep(QUIET_PERIOD).await;
    let nodes = leader_first(&cluster, &target).await?;
    let observer = Observer::start(cluster.urls(), cluster.pids());
    sleep(QUIET_PERIOD).await;
    let answers = requests::send(case, &nodes, &filled).await;
    let seen = observer.finish().await?;
    let ended = cluster.check().err().map(|error| format!("{error:#}"));
    Ok(Measured { answers, seen, ended })
}

/// Returns the nodes with the leader first, as soon as there is a leader.
async fn leader_first(cluster: &Cluster, target: &EtcdTarget) -> Result<Vec<Address>> {
    let leader = accepted::retry(LEADER_TIMEOUT, QUIET_PERIOD, async || target.leader().await).await?;
    let mut nodes = Address::parse_all(&cluster.urls())?;
    nodes.rotate_left(leader);
    Ok(nodes)
}
