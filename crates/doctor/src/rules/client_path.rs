//! Faults that only clients meet, because members have connections of their own.

use crate::cluster::Cluster;
use crate::facts::{Facts, Unanswered};
use crate::report::{Cause, Finding, Severity};

/// The share of a node's connections from which it is worth looking for a leak.
const WARNING_SHARE: f64 = 0.9;

pub fn connections(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let (node, open, limit) = (&facts.node_id, facts.connections, facts.max_connections?);
        let severity = super::grade(open as f64 / limit as f64, [WARNING_SHARE, 1.0])?;
        let title = match severity {
            Severity::Serious => format!("{node} refuses new clients."),
            Severity::Warning | Severity::Note => format!("{node} is running out of connections."),
        };
        Some(Finding {
            severity,
            cause: Cause::Connections,
            nodes: vec![node.clone()],
            title,
            evidence: format!("{} of its {limit} connections are in use.", open.min(limit)),
            advice: "Look for a client that opens connections or watches and never closes them. If all are needed, \
                     raise BELLWETHER_MAX_CONNECTIONS."
                .to_owned(),
            command: cluster.command("top"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// The members may reach a node that clients do not, so facts from that node prove nothing about its endpoint.
pub fn endpoints(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let finding = |Unanswered { url, why }: &Unanswered| {
        let member = cluster.members.iter().find(|member| member.url == *url);
        let is_explained = match member {
            Some(member) => {
                findings
                    .iter()
                    .any(|it| it.severity == Severity::Serious && it.nodes.contains(&member.node_id))
                    || cluster.facts_of(member).is_none()
            }
            // Another spelling or a tunnel may lead to a member whose absence is a finding already.
            None => {
                cluster.members.is_empty() || cluster.members.iter().any(|it| cluster.facts_of(it).is_none())
            }
        };
        if is_explained {
            return None;
        }

        let (severity, title, advice) = match member {
            Some(member) => (
                Severity::Serious,
                format!("{} answers the other members, but not this client.", member.node_id),
                "Check its certificate, and the firewalls and proxies between clients and that address.",
            ),
            None => (
                Severity::Warning,
                format!("The endpoint {url} cannot be used."),
                "Check its certificate and the way to it. If it leads to no member any more, take it out of the \
                 clients' endpoints.",
            ),
        };
        Some(Finding {
            severity,
            cause: Cause::Endpoint,
            nodes: member.map(|member| member.node_id.clone()).into_iter().collect(),
            title,
            evidence: format!("Asking it failed: {why}."),
            advice: advice.to_owned(),
            command: cluster.command_at("status", &[url]),
        })
    };
    cluster.survey.unusable.iter().filter_map(finding).collect()
}
