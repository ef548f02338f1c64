//! `bellwether top`: shows the busiest clients and key prefixes. Each node knows only the requests of its own clients,
//! so the command asks all members and adds up their rates.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use bellwether_base::size::size;
use bellwether_client::internal::Admin;
use bellwether_client::{Client, Error};

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::every_member;
use crate::cli::ui::output;
use crate::cli::ui::output::FormatArgs;

/// The tables then fit on one screen.
const ROWS: usize = 10;

#[derive(Debug, clap::Args)]
pub(crate) struct Top {
    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// The reply of one node.
#[derive(Deserialize)]
struct NodeTop {
    seconds: f64,
    total: RequestCounts,
    clients: Vec<RequestCounts>,
    prefixes: Vec<RequestCounts>,
    #[serde(default)]
    usage: Vec<Usage>,
}

/// The resources that one client address uses.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Usage {
    address: String,
    connections: u64,
    watches: u64,
    leases: u64,
    received_bytes_per_second: u64,
    sent_bytes_per_second: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RequestCounts {
    #[serde(flatten)]
    name: Name,
    reads: f64,
    writes: f64,
    total_ms: f64,
}

/// A client has an address and perhaps a user, a prefix has only itself, and the total has no name.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
struct Name {
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    #[serde(flatten)]
    name: Name,
    reads_per_second: f64,
    writes_per_second: f64,
    mean_ms: f64,
}

#[derive(Serialize)]
struct Report {
    /// The members whose requests are included, and those that did not respond.
    nodes: Vec<String>,
    missing: Vec<String>,
    total: Row,
    clients: Vec<Row>,
    prefixes: Vec<Row>,
    usage: Vec<Usage>,
}

impl Top {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let report = endpoints::run(Call::Read, collect(&client))?;
        if self.format.format().is_json() { output::json(&report) } else { output::print(report.tables()) }
    }
}

/// Queries every member once, even if several endpoints lead to it. Fails only if none of them responds.
async fn collect(client: &Client) -> Result<Report, Failure> {
    let statuses = every_member::ask(client).await;
    let mut members = BTreeMap::new();
    for asked in &statuses {
        let Ok(status) = &asked.status else { continue };
        members.insert(status.node_id.clone(), Some(&asked.client));
        for member in &status.members {
            members.entry(member.node_id.clone()).or_insert(None);
        }
    }

    let responses = join_all(members.values().map(|node| fetch_top(*node))).await;
    let (mut nodes, mut tops, mut failed) = (Vec::new(), Vec::new(), Vec::new());
    for (node, response) in members.into_keys().zip(responses) {
        match response {
            Ok(top) => {
                nodes.push(node);
                tops.push(top);
            }
            Err(error) => failed.push((node, error)),
        }
    }
    if tops.is_empty() {
        // An error response is more informative than an unreachable member.
        let errors = failed.into_iter().map(|(_, error)| error);
        let errors = errors.chain(statuses.into_iter().filter_map(|asked| asked.status.err()));
        let error = errors.min_by_key(|error| matches!(error, Error::Unreachable { .. }));
        return Err(error.unwrap_or_else(silent).into());
    }

    for (node, error) in &failed {
        output::note(format_args!("the requests of {node} are missing: {error}"));
    }
    Ok(Report {
        nodes,
        missing: failed.into_iter().map(|(node, _)| node).collect(),
        total: busiest(&tops, |top| std::slice::from_ref(&top.total)).pop().unwrap_or_default(),
        clients: busiest(&tops, |top| &top.clients),
        prefixes: busiest(&tops, |top| &top.prefixes),
        usage: largest_holders(&tops),
    })
}

fn silent() -> Error {
    Error::Unreachable { why: "it does not answer".into() }
}

async fn fetch_top(node: Option<&Client>) -> Result<NodeTop, Error> {
    Admin::Top.send(node.ok_or_else(silent)?).await
}

/// Adds up one list of all nodes. Returns the rows with the most requests.
fn busiest(tops: &[NodeTop], list: impl Fn(&NodeTop) -> &[RequestCounts]) -> Vec<Row> {
    let mut sums = BTreeMap::<&Name, [f64; 3]>::new();
    for top in tops {
        for counted in list(top) {
            let [reads, writes, ms] = sums.entry(&counted.name).or_default();
            *reads += counted.reads / top.seconds;
            *writes += counted.writes / top.seconds;
            *ms += counted.total_ms / top.seconds;
        }
    }

    let rounded = |number: f64| (number * 100.0).round() / 100.0;
    let row = |(name, [reads, writes, ms]): (&Name, [f64; 3])| Row {
        name: name.clone(),
        reads_per_second: rounded(reads),
        writes_per_second: rounded(writes),
        mean_ms: if ms > 0.0 { rounded(ms / (reads + writes)) } else { 0.0 },
    };
    let mut rows: Vec<Row> = sums.into_iter().map(row).collect();
    let requests = |row: &Row| row.reads_per_second + row.writes_per_second;
    rows.sort_by(|one, other| requests(other).total_cmp(&requests(one)));
    rows.truncate(ROWS);
    rows
}

/// Adds up the resources that each address uses on all nodes.
fn largest_holders(tops: &[NodeTop]) -> Vec<Usage> {
    let mut sums = BTreeMap::<&String, Usage>::new();
    for usage in tops.iter().flat_map(|top| &top.usage) {
        let sum = sums.entry(&usage.address).or_default();
        sum.address.clone_from(&usage.address);
        sum.connections += usage.connections;
        sum.watches += usage.watches;
        sum.leases += usage.leases;
        sum.received_bytes_per_second += usage.received_bytes_per_second;
        sum.sent_bytes_per_second += usage.sent_bytes_per_second;
    }

    let mut holders: Vec<Usage> = sums.into_values().collect();
    holders.sort_by_key(|it| Reverse((it.connections + it.watches + it.leases, it.sent_bytes_per_second)));
    holders.truncate(ROWS);
    holders
}

impl Usage {
    fn cells(&self) -> [String; 6] {
        let [connections, watches, leases] =
            [self.connections, self.watches, self.leases].map(|it| it.to_string());
        let [received, sent] = [self.received_bytes_per_second, self.sent_bytes_per_second].map(size);
        [connections, watches, leases, received, sent, output::cell(&self.address).into_owned()]
    }
}

impl Report {
    fn tables(&self) -> String {
        let head = |name| ["READS/S", "WRITES/S", "MEAN MS", name];
        let clients = output::table(head("CLIENT"), self.clients.iter().chain([&self.total]).map(Row::cells));
        let prefixes = output::table(head("PREFIX"), self.prefixes.iter().map(Row::cells));
        let head = ["CONNECTIONS", "WATCHES", "LEASES", "IN/S", "OUT/S", "ADDRESS"];
        let usage = output::table(head, self.usage.iter().map(Usage::cells));
        format!("{clients}\n{prefixes}\n{usage}")
    }
}

impl Row {
    fn cells(&self) -> [String; 4] {
        let name = match &self.name {
            Name { address: Some(address), user: Some(user), .. } => format!("{address} ({user})"),
            Name { address: Some(address), .. } => address.clone(),
            Name { prefix: Some(prefix), .. } if prefix.is_empty() => "(all keys)".to_owned(),
            Name { prefix: Some(prefix), .. } => prefix.clone(),
            Name { .. } => "total".to_owned(),
        };
        let [reads, writes, ms] = [self.reads_per_second, self.writes_per_second, self.mean_ms]
            .map(|number| format!("{number:.1}"));
        [reads, writes, ms, output::cell(&name).into_owned()]
    }
}
