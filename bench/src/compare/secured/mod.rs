//! Measures the cost of authentication and TLS, and the cost of password guessing for other users.
//!
//! Three clusters of each system get the same loads in turn: one without authentication, one whose clients
//! have logged in, and one that uses TLS, also between members. Then the clusters with users receive many
//! wrong passwords ([`guesses`]).

mod guesses;
mod report;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bellwether_load::target::etcd::EtcdTarget;
use bellwether_load::target::{Access, Address};
use bellwether_testkit::{Certs, Cluster, NODES, etcd_version};
use bytes::Bytes;
use http::Method;
use serde::{Deserialize, Serialize};

use super::loads::Party;
use super::samples::{Connections, Samples};
use super::{Compare, FEW_CONNECTIONS, FILL_CLIENTS, Plan, accepted, spread};
use crate::probe::machine::Machine;

use guesses::Guessed;

/// The security of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Guard {
    Nothing,
    Users,
    Tls,
}

const GUARDS: [Guard; 3] = [Guard::Nothing, Guard::Users, Guard::Tls];

/// The user of the loads, whose role allows the requests. root would skip the check of permissions.
const USER: &str = "app";

/// The requests that create this user and then turn authentication on, in etcd's JSON.
const USERS: [(&str, &str); 7] = [
    ("user/add", r#"{"name":"root","password":"root"}"#),
    ("user/grant", r#"{"user":"root","role":"root"}"#),
    ("role/add", r#"{"name":"app"}"#),
    ("role/grant", r#"{"name":"app","perm":{"permType":"READWRITE","key":"AA==","range_end":"AA=="}}"#),
    ("user/add", r#"{"name":"app","password":"app"}"#),
    ("user/grant", r#"{"user":"app","role":"app"}"#),
    ("enable", "{}"),
];

#[derive(Debug, Serialize)]
pub struct Security {
    quick: bool,
    plan: Plan,
    machine: Machine,
    etcd_version: String,
    bellwether: Found,
    etcd: Found,
}

/// The results of one system.
#[derive(Debug, Default, Serialize)]
struct Found {
    /// In the order of [`GUARDS`].
    loads: [Samples; GUARDS.len()],
    guessed: Option<Guessed>,
}

impl Guard {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "without authentication",
            Self::Users => "with users",
            Self::Tls => "with TLS",
        }
    }
}

/// Uses many short rounds, because the expected differences are only a few percent.
fn plan(compare: &Compare) -> Plan {
    let plan = if compare.quick { Plan::quick() } else { Plan { rounds: 5, ..Plan::full() } };
    let rounds = compare.rounds.map_or(plan.rounds, usize::from);
    // Six clusters run at once, so each gets fewer keys.
    let keys = plan.keys.min(20_000);
    let (warmup, window) = (Duration::from_millis(500), plan.window.min(Duration::from_secs(2)));
    Plan { rounds, keys, warmup, window, ..plan }
}

pub async fn run(compare: &Compare) -> Result<Security> {
    let plan = plan(compare);
    let etcd_version = etcd_version(&compare.etcd)?;
    let dir = compare.dir.join("secured");
    let certs = Certs::create(&compare.bellwether, &dir.join("certificates"), &[])?;
    let mut sides = Vec::new();
    for guard in GUARDS {
        let at = |system: &str| dir.join(format!("{system}-{guard:?}"));
        let ours = Cluster::bellwether(&compare.bellwether, &at("bellwether"), &[])?;
        let theirs = Cluster::etcd(&compare.etcd, &at("etcd"), NODES, &[])?;
        for (system, mut cluster) in [("Bellwether", ours), ("etcd", theirs)] {
            let title = format!("{system} {}", guard.name());
            let mut access = Access::default();
            if guard == Guard::Tls {
                cluster = cluster.with_tls(certs.clone(), None);
                access.tls = Some(certs.config("ca.crt", None)?.into());
            }
            sides.push(Secured::start(title.clone(), guard, cluster, access, &plan).await.context(title)?);
        }
    }
    let (mut bellwether, mut etcd) = (Found::default(), Found::default());
    load(&mut sides, [&mut bellwether, &mut etcd], &plan).await?;
    Ok(Security { quick: compare.quick, plan, machine: Machine::here(), etcd_version, bellwether, etcd })
}

/// `sides` alternate between the systems.
async fn load(sides: &mut [Secured], found: [&mut Found; 2], plan: &Plan) -> Result<()> {
    let [ours, theirs] = found;
    let to = ours.loads.iter_mut().zip(&mut theirs.loads).flat_map(<[_; 2]>::from);
    let mut parties = Vec::new();
    for (Secured { title, cluster, access, .. }, to) in sides.iter().zip(to) {
        let nodes = Address::parse_all_for(&cluster.urls(), access)?;
        let targets = [(Connections::Shared, Some(FEW_CONNECTIONS)), (Connections::Own, None)]
            .map(|(connections, count)| (connections, EtcdTarget::of(nodes.clone(), count)));
        parties.push(Party { name: title, cluster, targets, to });
    }
    for round in 1..=plan.rounds {
        eprintln!("round {round} of {}", plan.rounds);
        spread::run(&mut parties, plan).await?;
    }
    for (side, to) in sides.iter_mut().filter(|side| side.guard == Guard::Users).zip([ours, theirs]) {
        to.guessed = Some(guesses::run(side, plan).await.with_context(|| side.title.clone())?);
        side.cluster.check()?;
    }
    Ok(())
}

/// A filled cluster of one system.
struct Secured {
    title: String,
    guard: Guard,
    cluster: Cluster,
    /// The credentials of the user of the loads.
    access: Access,
}

impl Secured {
    async fn start(
        title: String,
        guard: Guard,
        cluster: Cluster,
        mut access: Access,
        plan: &Plan,
    ) -> Result<Self> {
        let nodes = Address::parse_all_for(&cluster.urls(), &access)?;
        let target = EtcdTarget::of(nodes.clone(), Some(FEW_CONNECTIONS));
        accepted::start(&cluster, &target).await?;
        bellwether_load::fill(&target, plan.keys, plan.value_bytes, FILL_CLIENTS).await?;
        if guard == Guard::Users {
            access.token = Some(log_in(&nodes[0]).await?.parse()?);
        }
        Ok(Self { title, guard, cluster, access })
    }
}

/// Creates the users, and returns the token of the user of the loads.
async fn log_in(node: &Address) -> Result<String> {
    #[derive(Deserialize)]
    struct LoggedIn {
        token: String,
    }
    for (path, body) in USERS {
        ask(node, path, body).await?;
    }
    let reply = ask(node, "authenticate", &credentials(USER)).await?;
    Ok(serde_json::from_slice::<LoggedIn>(&reply).context("the reply to a login")?.token)
}

fn credentials(password: &str) -> String {
    format!(r#"{{"name":"{USER}","password":"{password}"}}"#)
}

/// Sends a request to etcd's Auth service.
async fn ask(node: &Address, path: &str, body: &str) -> Result<Bytes> {
    let reply = node.send(Method::POST, &format!("/v3/auth/{path}"), body.to_owned().into()).await?;
    let text = String::from_utf8_lossy(reply.body());
    ensure!(reply.status().is_success(), "{path}: {}: {text}", reply.status());
    Ok(reply.into_body())
}
