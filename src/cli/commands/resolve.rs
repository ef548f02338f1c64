//! `bellwether resolve`: ends a conflict between nodes with different histories, in favour of one of them.
//!
//! A node gives up its data only at the request of its own root user, so the command calls every node separately. It
//! calls only the endpoints that the user has named, because the credentials must go nowhere else.

use std::io::{self, IsTerminal};

use bellwether_base::advice;
use bellwether_client::Client;
use bellwether_client::internal::Admin;
use bellwether_doctor::{Conflict, Facts, Side, SideNode};
use futures::future::join_all;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::input;
use crate::cli::ui::output::{self, cell};

const EXAMPLE: &str = "\
Example:
  bellwether doctor
  bellwether resolve --keep node-2 --endpoint node-1:4000,node-2:4000,node-3:4000

The nodes with another history move their data into a subdirectory of their data directory, and join the \
cluster of the node that is kept. If that has no quorum, the node starts a new cluster with its data. \
Nothing is deleted, and nothing happens unless the nodes report a conflict.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Resolve {
    /// The name of a node whose data the cluster continues with, as `bellwether doctor` prints it
    #[arg(long, value_name = "NODE")]
    keep: String,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    /// Show whose data would be kept and set aside, and change nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// An endpoint that has responded.
struct Node {
    client: Client,
    facts: Facts,
}

impl Resolve {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let (nodes, failures) = endpoints::run(Call::Read, fetch_all_facts(&client))?;
        let conflict = self.conflict(&nodes)?;
        let (kept, name) = conflict.find(&self.keep).map_err(|why| Failure::usage(cell(&why)))?;
        let order = plan(&nodes, conflict, kept, name).inspect_err(|_| {
            failures.iter().for_each(|(url, why)| output::note(cell(&format!("{url}: {why}"))));
        })?;

        for side in &conflict.sides {
            let disposition = match (side == kept, side.is_silent) {
                (true, _) => "kept",
                (false, false) => "set aside",
                (false, true) => "given up",
            };
            output::line(cell(&format!("{disposition}: {} ({})", side.names(), side.summary())))?;
        }
        if !kept.has_quorum {
            output::line(cell(&format!(
                "{name} starts a new cluster with its data, as a voter. Writes that only members which are down have are lost"
            )))?;
        }
        if self.dry_run {
            return Ok(());
        }
        if !self.yes && io::stdin().is_terminal() && !endpoints::run(Call::Read, input::confirm("Continue?"))?
        {
            return Err(Failure::error("nothing was changed"));
        }
        endpoints::run(Call::Write, self.send_resolution(&order, kept))
    }

    /// The conflict as reported by the node that has the most complete view of it.
    fn conflict<'a>(&self, nodes: &'a [Node]) -> Result<&'a Conflict, Failure> {
        let size = |conflict: &&Conflict| {
            let is_heard = conflict.find(&self.keep).is_ok_and(|(side, _)| !side.is_silent);
            (is_heard, !conflict.is_between_neighbours(), conflict.answering())
        };
        let conflicts = nodes.iter().filter_map(|node| node.facts.conflict.as_ref());
        let conflict = conflicts.filter(|it| it.is_resolvable()).max_by_key(size);
        conflict.ok_or_else(|| {
            Failure::error("no node reports a conflict, so nothing was changed")
                .hint("`bellwether doctor` shows the state of the cluster")
        })
    }

    async fn send_resolution(&self, nodes: &[&Node], kept: &Side) -> Result<(), Failure> {
        let recovers = !kept.has_quorum;
        let mut failure = None;
        for (index, node) in nodes.iter().enumerate() {
            let name = cell(&node.facts.node_id);
            let known = node.facts.conflict.as_ref().filter(|_| !recovers).and_then(|it| it.translate(kept));
            let request = Admin::Resolve { keep: known.as_ref().unwrap_or(&self.keep), recovers };
            let reply: serde_json::Value = match request.send(&node.client).await {
                Ok(reply) => reply,
                // No node must give up its data for a cluster that has not started.
                Err(error) if recovers && index == 0 => return Err(error.into()),
                // This node may not know the kept node yet, but it finds that cluster when the others have joined.
                Err(error) => {
                    output::note(cell(&format!("{name} has not followed: {error}")));
                    failure =
                        Some(Failure::from(error).hint("run this command again, or `bellwether doctor`"));
                    continue;
                }
            };
            let step = match (reply["setsAside"] == true, recovers && index == 0) {
                (false, _) => "continues",
                (true, true) => "starts a new cluster",
                (true, false) => "sets its data aside, and joins",
            };
            output::done(format_args!("{name} {step}"))?;
        }
        output::note("`bellwether status --watch` shows when all nodes are ready");
        failure.map_or(Ok(()), Err)
    }
}

/// The nodes to call, beginning with the one that is kept. So whenever the command is interrupted, a cluster with its
/// data exists, and the remaining nodes are still in conflict with it.
fn plan<'a>(
    nodes: &'a [Node],
    conflict: &Conflict,
    kept: &Side,
    name: &str,
) -> Result<Vec<&'a Node>, Failure> {
    if kept.is_silent {
        return Err(
            Failure::error(cell(&format!("{name} does not answer the other nodes"))).hint("start it first")
        );
    }
    if let Some(side) = conflict.sides.iter().find(|side| side.is_unrelated && *side != kept) {
        return Err(Failure::error(cell(&format!(
            "the cluster of {} would ignore this choice",
            side.names()
        )))
        .hint("`bellwether doctor` says what to do instead"));
    }

    // If the kept cluster is already serving, its nodes need no request.
    let answering = conflict.sides.iter().filter(|side| !side.is_silent);
    let sides = answering.filter(|side| *side != kept || !side.is_serving);
    let mut listed: Vec<(&Side, &SideNode)> =
        sides.flat_map(|side| side.nodes.iter().map(move |node| (side, node))).collect();
    listed.sort_by_key(|(side, node)| (*side != kept, node.node_id != name));

    let mut order = Vec::new();
    let mut missing = Vec::new();
    for (side, listed) in listed {
        let is_listed = |node: &&Node| {
            let cluster = node.facts.cluster_id.as_ref();
            node.facts.node_id == listed.node_id && cluster.is_none_or(|id| *id == side.cluster_id)
        };
        match nodes.iter().find(is_listed) {
            // A kept node that has just started has not noticed the others yet, and continues anyway.
            Some(node)
                if side == kept
                    && kept.has_quorum
                    && !node.facts.conflict.iter().any(Conflict::is_resolvable) => {}
            Some(node) => order.push(node),
            None => missing.push(listed),
        }
    }
    if missing.is_empty() {
        return Ok(order);
    }

    let names: Vec<&str> = missing.iter().map(|node| node.node_id.as_str()).collect();
    let urls: Vec<&str> = missing.iter().map(|node| node.url.as_str()).collect();
    let problem = format!("no endpoint has answered for {}, so nothing was changed", names.join(", "));
    Err(Failure::error(cell(&problem)).hint(cell(&format!(
        "--endpoint must have {}, and the login must be root's there. {}",
        urls.join(","),
        advice::WITHOUT_ITS_PASSWORD
    ))))
}

/// Returns the nodes that respond, and the failure of each other endpoint. Fails only if none responds.
async fn fetch_all_facts(client: &Client) -> Result<(Vec<Node>, Vec<(String, Failure)>), Failure> {
    let ask = async |url: &String| -> Result<Node, Failure> {
        let client = client.of([url])?;
        Ok(Node { facts: Admin::Facts.send(&client).await?, client })
    };
    let urls = client.endpoints();
    let mut nodes = Vec::new();
    let mut failures = Vec::new();
    for (url, response) in urls.iter().zip(join_all(urls.iter().map(ask)).await) {
        match response {
            Ok(node) => nodes.push(node),
            Err(failure) => failures.push((url.clone(), failure)),
        }
    }
    if nodes.is_empty() && !failures.is_empty() {
        Err(failures.swap_remove(0).1)
    } else {
        Ok((nodes, failures))
    }
}
