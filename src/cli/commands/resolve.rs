//! `bellwether resolve`: ends a conflict between nodes with different histories, in favour of one of them.
//!
//! Each node gives up its data only if its own root says so, so the command tells every node by itself. It calls only
//! the endpoints that the user has named, because the login must go nowhere else.

use std::io::{self, IsTerminal};

use bellwether_client::{Client, encode_key};
use bellwether_doctor::{Conflict, Facts, Side};
use futures::future::join_all;
use http::Method;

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
pub struct Resolve {
    /// The name of a node whose data the cluster continues with
    #[arg(long, value_name = "NODE")]
    keep: String,

    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// An endpoint that has answered.
struct Node {
    client: Client,
    facts: Facts,
}

impl Resolve {
    pub fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        let nodes = endpoints::run(Call::Read, ask_all(&client))?;
        let conflict = self.conflict(&nodes)?;
        let kept = conflict.side_of(&self.keep).map_err(|why| Failure::usage(cell(&why)))?;
        let order = self.plan(&nodes, conflict, kept)?;

        for side in &conflict.sides {
            let fate = match (side == kept, side.is_silent) {
                (true, _) => "kept",
                (false, false) => "set aside",
                (false, true) => "given up",
            };
            output::line(cell(&format!("{fate}: {} ({})", side.names(), side.summary())))?;
        }
        if !kept.has_quorum {
            output::line(cell(&format!(
                "{} starts a new cluster with its data. Writes that only members which are down have are lost",
                self.keep
            )))?;
        }
        if !self.yes && io::stdin().is_terminal() && !endpoints::run(Call::Read, input::agrees("Continue?"))?
        {
            return Err(Failure::error("nothing was changed"));
        }
        endpoints::run(Call::Write, self.tell(&order, !kept.has_quorum))
    }

    /// The conflict as the node that sees most of it reports it.
    fn conflict<'a>(&self, nodes: &'a [Node]) -> Result<&'a Conflict, Failure> {
        let size = |conflict: &&Conflict| {
            (conflict.sides.iter().any(|side| side.has(&self.keep) && !side.is_silent), conflict.answering())
        };
        let conflict = nodes.iter().filter_map(|node| node.facts.conflict.as_ref()).max_by_key(size);
        conflict.ok_or_else(|| {
            Failure::error("no node reports a conflict, so nothing was changed")
                .hint("`bellwether doctor` shows the state of the cluster")
        })
    }

    /// The nodes to tell. Those that give up their data come first, so that the kept ones have no rival left.
    fn plan<'a>(
        &self,
        nodes: &'a [Node],
        conflict: &Conflict,
        kept: &Side,
    ) -> Result<Vec<&'a Node>, Failure> {
        if kept.is_silent {
            return Err(Failure::error(format!("{} does not answer the other nodes", self.keep))
                .hint("start it first"));
        }
        if let Some(side) = conflict.sides.iter().find(|side| side.is_unrelated && *side != kept) {
            return Err(Failure::error(cell(&format!(
                "the cluster of {} does not name the other nodes",
                side.names()
            )))
            .hint("remove its URL from their PEERS or BELLWETHER_JOIN instead"));
        }

        let mut sides: Vec<&Side> = conflict.sides.iter().filter(|side| !side.is_silent).collect();
        sides.sort_by_key(|side| *side == kept);
        let mut order = Vec::new();
        let mut missing = Vec::new();
        for side in sides {
            for listed in &side.nodes {
                let is_listed = |node: &&Node| {
                    let cluster = node.facts.cluster_id.as_ref();
                    node.facts.node_id == listed.node_id && cluster.is_none_or(|id| *id == side.cluster_id)
                };
                match nodes.iter().find(is_listed) {
                    // A cluster that serves needs no word.
                    _ if side == kept && side.is_serving => {}
                    Some(node) => order.push(node),
                    None => missing.push(listed),
                }
            }
        }
        if missing.is_empty() {
            return Ok(order);
        }
        let names: Vec<&str> = missing.iter().map(|node| node.node_id.as_str()).collect();
        let urls: Vec<&str> = missing.iter().map(|node| node.url.as_str()).collect();
        Err(Failure::error(cell(&format!(
            "no endpoint has answered for {}, so nothing was changed",
            names.join(", ")
        )))
        .hint(cell(&format!(
            "add {} to --endpoint, and log in as root if authentication is on there",
            urls.join(",")
        ))))
    }

    async fn tell(&self, nodes: &[&Node], recovers: bool) -> Result<(), Failure> {
        let keep = encode_key(&self.keep).map_err(Failure::usage)?;
        let path = format!("/v1/resolve?keep={keep}&recover={recovers}");
        for node in nodes {
            let name = cell(&node.facts.node_id);
            let reply = node.client.call(&path, String::new()).await.map_err(|error| {
                output::note(format_args!(
                    "{name} has not followed. Run `bellwether doctor` before you try again"
                ));
                Failure::from(error)
            })?;
            let reply: serde_json::Value = serde_json::from_slice(&reply).map_err(Failure::error)?;
            let step = match (reply["setsAside"] == true, node.facts.node_id == self.keep) {
                (false, _) => "continues",
                (true, true) => "starts a new cluster",
                (true, false) => "sets its data aside, and joins",
            };
            output::done(format_args!("{name} {step}"))?;
        }
        output::note("`bellwether status --watch` shows when all nodes are ready");
        Ok(())
    }
}

/// Fails only if no endpoint answers.
async fn ask_all(client: &Client) -> Result<Vec<Node>, Failure> {
    let ask = async |url: &String| -> Result<Node, Failure> {
        let client = client.of([url])?;
        let facts = client.request(Method::GET, "/v1/facts", String::new()).await?;
        Ok(Node { client, facts: serde_json::from_slice(&facts).map_err(Failure::error)? })
    };
    let mut nodes = Vec::new();
    let mut failure = None;
    for answer in join_all(client.endpoints().iter().map(ask)).await {
        match answer {
            Ok(node) => nodes.push(node),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.filter(|_| nodes.is_empty()).map_or(Ok(nodes), Err)
}
