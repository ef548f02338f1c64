//! Faults that affect only clients, because members have connections of their own.

use crate::cluster::Cluster;
use crate::facts::{Facts, Responses, Unanswered};
use crate::report::{Cause, Finding, Severity};
use crate::words;

/// The share of a node's connections from which it is worth looking for a leak. One client gets at most 87.5%.
const WARNING_SHARE: f64 = 0.8;
/// Failures in this many of the last ten seconds are more than a burst.
const SUSTAINED_SECONDS: usize = 3;
/// Failures are over after this many seconds without one, provided that some requests have succeeded.
const QUIET_SECONDS: usize = 3;
/// Errors that go on for this many seconds come from a program, and not from a person who mistypes.
const CLIENT_ERROR_SECONDS: usize = 6;

const KEPT_OUT: &str = "Authentication is off, so clients on other machines are refused. Give all clients logins, and \
    then run `bellwether auth enable` on a node. To serve anybody without a login, set listen = \"::\" on each node, and \
    restart it.";

pub(crate) fn connections(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let open = facts.connections;
        let limit = facts.max_connections?;
        let holder = facts.most_connections.as_ref();
        let client = holder.and_then(|holder| holder.address.as_deref()).unwrap_or("one client");
        let (severity, title) = match super::grade(open as f64 / limit as f64, [WARNING_SHARE, 1.0])? {
            Severity::Serious => (Severity::Serious, format!("{node} refuses new clients.")),
            _ if holder.is_some_and(|holder| holder.is_refused) => {
                (Severity::Serious, format!("{node} refuses new connections from {client}."))
            }
            severity => (severity, format!("{node} is running out of connections.")),
        };
        let most = holder.map(|holder| format!(", {} of them by {client}", holder.connections));
        Some(Finding {
            severity,
            cause: Cause::Connections,
            nodes: vec![node.clone()],
            title,
            evidence: format!("{} of its {limit} connections are in use{}.", open.min(limit), most.unwrap_or_default()),
            advice: "Look for a client that opens connections or watches and never closes them. If all are needed, \
                     raise BELLWETHER_MAX_CONNECTIONS. In a container with less than 800 MiB, raise its memory limit \
                     instead, which the default follows."
                .to_owned(),
            command: cluster.command("top"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// Responses of one kind that have gone on for seconds, and are not over.
struct Streak {
    count: u64,
    /// The responses of all kinds since the streak began.
    total: u64,
    /// The number of seconds with such a response, and the number of seconds since the first one.
    seconds: usize,
    age_seconds: usize,
}

impl Streak {
    fn find(facts: &Facts, kind: fn(&Responses) -> u64) -> Option<Self> {
        // A node that is not ready says so, and is expected to refuse requests.
        let first = facts
            .responses
            .iter()
            .position(|second| kind(second) > 0)
            .filter(|_| facts.not_ready.is_none())?;
        let seconds = &facts.responses[first..];
        let sum = |kind: fn(&Responses) -> u64| seconds.iter().map(kind).fold(0, u64::saturating_add);
        let affected = seconds.iter().filter(|second| kind(second) > 0).count();

        let is_ongoing = seconds.iter().rev().take(QUIET_SECONDS).any(|second| kind(second) > 0);
        // A client that waits for each timeout has few failures, but no success either.
        let is_total = affected > 1 && sum(|second| second.served) == 0;
        let total = sum(|it| {
            [it.served, it.failed, it.rejected, it.client_errors, it.misdirected]
                .into_iter()
                .fold(0, u64::saturating_add)
        });
        (is_total || affected >= SUSTAINED_SECONDS && is_ongoing).then(|| Self {
            count: sum(kind),
            total,
            seconds: affected,
            age_seconds: seconds.len(),
        })
    }

    /// Whether a program sends these requests, and not a person who tries something.
    fn is_persistent(&self) -> bool {
        self.seconds >= SUSTAINED_SECONDS && self.age_seconds >= CLIENT_ERROR_SECONDS
    }

    fn is_most(&self) -> bool {
        self.count > self.total / 2
    }
}

/// The nodes whose responses keep failing, whatever the reason. `advice` is the advice for an unknown cause.
pub(crate) fn failing_nodes(cluster: &Cluster<'_>, advice: &str) -> Option<Finding> {
    let streaks =
        cluster.nodes.iter().filter_map(|facts| Some((*facts, Streak::find(facts, |second| second.failed)?)));
    let mut streaks: Vec<_> = streaks.collect();

    // If some nodes fail most of their requests, report only those.
    let is_serious = streaks.iter().map(|(_, streak)| streak.is_most()).max()?;
    streaks.retain(|(_, streak)| streak.is_most() == is_serious);

    let evidence = streaks.iter().map(|(facts, Streak { count, total, .. })| {
        let how = match facts.last_failed_status {
            0 => "without a response".to_owned(),
            status => format!("with status {status}"),
        };
        let reason = facts.last_failure.as_ref().filter(|_| facts.failures.is_some_and(|it| it.is_ongoing()));
        let reason = reason.map(|why| format!(" A recent error: {why}.")).unwrap_or_default();
        Some(format!(
            "{count} of the last {total} requests to {} failed, the last one {how}.{reason}",
            facts.node_id
        ))
    });
    let evidence = words::sentences(evidence);
    let nodes: Vec<String> = streaks.iter().map(|(facts, _)| facts.node_id.clone()).collect();
    let keeps_out = streaks.iter().all(|(facts, _)| facts.kept_out.is_some_and(|it| it.is_ongoing()));
    let verb = if nodes.len() == 1 { "refuses or times out" } else { "refuse or time out" };
    Some(Finding {
        severity: if is_serious { Severity::Serious } else { Severity::Warning },
        cause: Cause::RequestsFail,
        title: format!(
            "{} {verb} {} requests.",
            words::list(&nodes),
            if is_serious { "most" } else { "some" }
        ),
        nodes,
        evidence,
        advice: if keeps_out { KEPT_OUT } else { advice }.to_owned(),
        command: cluster.command("top"),
    })
}

/// A node cannot tell whether its keys or those of its clients are wrong, so this is only a warning.
pub(crate) fn rejected_logins(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    // Members that reject each other fail their handshakes at every node.
    if findings.iter().any(|it| it.severity == Severity::Serious && it.cause == Cause::Certificate) {
        return Vec::new();
    }
    let finding = |facts: &&Facts| {
        let node = &facts.node_id;
        let streak = Streak::find(facts, |second| second.rejected)?;
        Some(Finding {
            // One client with an old token must not make a busy cluster look degraded.
            severity: if streak.is_most() { Severity::Warning } else { Severity::Note },
            cause: Cause::Logins,
            nodes: vec![node.clone()],
            title: format!(
                "{node} rejects {} tokens or TLS handshakes.",
                if streak.is_most() { "most" } else { "some" }
            ),
            evidence: format!(
                "It has rejected {} of the last {} requests and connections.",
                streak.count, streak.total
            ),
            advice: format!(
                "If the other members accept these clients, compare the clock, BELLWETHER_AUTH_TOKEN and the \
                 certificates of {node} with theirs. Otherwise, find the client that needs new credentials."
            ),
            command: cluster.command("top"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// The node works, but an application whose password, role or revision is no longer valid does not.
pub(crate) fn client_errors(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let streak = Streak::find(facts, |second| second.client_errors).filter(Streak::is_persistent)?;
        let node = &facts.node_id;
        let last = facts.last_client_error.as_ref()?;

        let client =
            last.address.as_ref().map(|address| format!(" came from {address} and")).unwrap_or_default();
        let advice = match last.status {
            401 => "Give that client a user and its present password.",
            403 => "Compare the keys that this client uses with the roles of its user, whom `top` names.",
            410 => "That client asks for a revision that is compacted. It must read the present state again.",
            _ => {
                "That client's log has the error. With etcd's API, it may be a wrong password or a compacted revision."
            }
        };
        Some(Finding {
            // One broken client must not make a busy cluster look degraded.
            severity: if streak.is_most() { Severity::Warning } else { Severity::Note },
            cause: Cause::ClientErrors,
            nodes: vec![node.clone()],
            title: format!(
                "{} requests to {node} are wrong or not allowed.",
                if streak.is_most() { "Most" } else { "Some" }
            ),
            evidence: format!(
                "It has refused {} of the last {}. The last one{client} got status {}.",
                streak.count, streak.total, last.status
            ),
            advice: advice.to_owned(),
            command: cluster.command("top"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// An application that writes to one address works only for as long as that node happens to lead.
pub(crate) fn follower_writes(cluster: &Cluster<'_>) -> Vec<Finding> {
    let finding = |facts: &&Facts| {
        let streak = Streak::find(facts, |second| second.misdirected).filter(Streak::is_persistent)?;
        let node = &facts.node_id;
        let client = facts
            .last_misdirected_client
            .as_ref()
            .map(|address| format!(" The last one came from {address}."));
        Some(Finding {
            severity: Severity::Warning,
            cause: Cause::FollowerWrites,
            nodes: vec![node.clone()],
            title: format!("A client keeps writing to the follower {node}."),
            evidence: format!(
                "It has refused {} writes with 503 in {}.{}",
                streak.count,
                words::span(streak.age_seconds as u64),
                client.unwrap_or_default()
            ),
            advice: "Set BELLWETHER_FORWARD=true on every node, so that followers forward writes to the leader, or add \
                     ?forward=true to that client's requests."
                .to_owned(),
            command: cluster.command("top"),
        })
    };
    cluster.nodes.iter().filter_map(finding).collect()
}

/// The members may reach a node that clients do not, so facts from that node prove nothing about its endpoint.
pub(crate) fn endpoints(cluster: &Cluster<'_>, findings: &[Finding]) -> Vec<Finding> {
    let finding = |Unanswered { url, why, .. }: &Unanswered| {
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
                "Check its certificate and the route to it. If it leads to no member any more, take it out of the \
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
