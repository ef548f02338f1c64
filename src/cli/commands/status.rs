//! `bellwether status`: a table with the status of each endpoint. The exit code is 5 if no node leads and no
//! node knows a leader.

mod live;

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use bellwether_client::internal::{Admin, MemberStatus, NodeStatus};
use bellwether_client::{Client, ConnectFault, Error, Reason};

use bellwether_base::advice::{AWAIT_PEERS, CHOOSE_A_HISTORY, IS_LEARNER};
use bellwether_base::size::size;
use bellwether_doctor::{Cause, Survey, diagnose};

use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::connect::every_member;
use crate::cli::ui::findings::paragraph;
use crate::cli::ui::log_format;
use crate::cli::ui::output::{self, Format, FormatArgs};
use crate::cli::{Exit, Failure};

/// The timeout for the verdict, for which a node queries the other members.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(4);
/// The address of a member for a user who has not logged in.
const HIDDEN: &str = "-";
/// The words with which a node in protected mode begins its refusal.
const PROTECTED: &str = "authentication is off, so this node refuses";
const READY_REPLICA: &str = "ok, as a read replica";

#[derive(Debug, clap::Args)]
pub(crate) struct Status {
    /// Fail if a node that responds is not ready
    #[arg(long)]
    ready: bool,

    /// Fail unless every voter responds and is ready. Wait for this between the steps of a rolling restart
    #[arg(long)]
    all_ready: bool,

    /// Refresh every second, with request rates and fsync latency, until Ctrl-C
    #[arg(long, conflicts_with_all = ["json", "output", "ready", "all_ready"])]
    watch: bool,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

/// One node in the table.
struct Row {
    endpoint: String,
    /// A client whose only endpoint leads to this node.
    client: Client,
    status: NodeStatus,
    /// Whether the node reports that it is ready, and otherwise why not.
    ready: Result<String, String>,
}

/// The part of `GET /v1/diagnosis` that this command shows.
#[derive(Deserialize)]
struct Health {
    verdict: String,
    headline: String,
    #[serde(flatten)]
    survey: Survey,
}

impl Status {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let client = self.endpoints.client()?;
        if self.watch {
            return endpoints::block_on(live::watch(&client));
        }
        endpoints::run(Call::Read, self.show(&client))
    }

    async fn show(&self, client: &Client) -> Result<(), Failure> {
        let (rows, unreachable) = collect(client).await;
        if rows.is_empty() {
            return Err(Error::Unreachable { why: unreachable.into_iter().collect() }.into());
        }
        let silent = silent(&rows);
        // These flags are for scripts that poll.
        let is_gate = self.ready || self.all_ready;
        let health = if is_gate { None } else { health(&rows).await };
        let format = self.format.format_with(Format::Jsonl);
        let mut nodes =
            rows.iter().map(|row| row.json(health.as_ref())).chain(silent.iter().map(silent_json));
        match format {
            Format::Table => output::print(table(&rows, &silent, &unreachable))?,
            Format::Json => output::line(serde_json::Value::from_iter(nodes))?,
            Format::Jsonl => nodes.try_for_each(output::line)?,
            Format::Raw => rows.iter().try_for_each(|row| output::line(output::cell(&row.status.node_id)))?,
        }
        let has_notes = format == Format::Table;
        for row in rows.iter().filter(|_| has_notes) {
            // Nobody wonders why a single node leads.
            if let Some(reason) =
                row.status.leader_reason.as_ref().filter(|reason| reason.name != "only-voter")
            {
                output::note(format_args!("{} leads because {}", row.status.node_id, reason.because));
            }
        }
        if let Some(health) = health.filter(|health| health.verdict != "healthy" && has_notes) {
            health.print(&self.endpoints.flags());
        }
        // A node that is behind may not know the newest format yet.
        let format = rows.iter().filter_map(|row| row.status.log_format).max_by_key(|format| format.in_use);
        if let Some(format) = format.filter(|format| format.rollback_possible && has_notes) {
            output::note(log_format::describe(format));
        }
        if let Err(mixed) = client.check_endpoints().await {
            return Err(Failure::error(&mixed).hint(mixed.hint().unwrap_or_default()));
        }
        if let Some(row) = rows.iter().find(|row| self.ready && row.ready.is_err()) {
            return Err(Failure::error(format!("{} is not ready", row.status.node_id)));
        }
        if let Some(row) = rows.iter().find(|row| is_gate && row.awaits_peers()) {
            return Err(Failure::error(format!("{} is ready, but {AWAIT_PEERS}", row.status.node_id)));
        }
        if self.all_ready {
            require_all_voters(&rows, &silent).await?;
        }
        if rows.iter().any(|row| row.status.leads() || row.status.leader_id.is_some()) {
            return Ok(());
        }
        Err(Failure::new(Exit::NoLeader, "there is no leader")
            .hint("a majority of the nodes must run and reach each other"))
    }
}

/// Fails unless every voter is ready as a voter. A node that has lost its disk has the voter's name, but is a learner.
async fn require_all_voters(rows: &[Row], silent: &[MemberStatus]) -> Result<(), Failure> {
    #[derive(Deserialize)]
    struct Members {
        members: Vec<Member>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Member {
        node_id: String,
        voter: bool,
    }

    // Such a node may lead, and then names no members either.
    rows.iter().try_for_each(|row| require_open(&row.status.node_id, row.ready.as_ref().err()))?;

    let newest =
        rows.iter().max_by_key(|row| (row.status.leads(), row.status.term)).expect("a node has responded");
    let voters: Vec<String> = match get::<Members>(&newest.client, Admin::Members).await {
        Some(listed) => listed.members.into_iter().filter(|it| it.voter).map(|it| it.node_id).collect(),
        // Without a login, the other members are only known once they have been silent for a while.
        None if newest.status.members.is_empty() => {
            return Err(Failure::error("the members are not known, so a voter may be down")
                .hint("with authentication, log in with --user NAME"));
        }
        None => rows
            .iter()
            .map(|row| &row.status.node_id)
            .chain(silent.iter().map(|it| &it.node_id))
            .cloned()
            .collect(),
    };

    for name in voters {
        let is_ready =
            |row: &&Row| row.status.node_id == name && row.ready.as_ref().is_ok_and(|it| it != READY_REPLICA);
        let Some(Row { client, endpoint, .. }) = rows.iter().find(is_ready) else {
            return Err(Failure::error(format!("the voter {name} is down or not ready")));
        };
        // A follower is ready while it hears its leader. The next election also needs its own connections, which a
        // linearizable read proves.
        let probe = client.exchange(endpoint, Method::GET, "/readyz/linearizable_read", String::new()).await;
        require_open(&name, probe.as_ref().ok().map(|(_, text)| text))?;
        if !matches!(probe, Ok((200, _))) {
            return Err(Failure::error(format!("the voter {name} cannot reach the leader"))
                .hint("`bellwether doctor` names the cause"));
        }
    }
    Ok(())
}

/// Fails if this response to a probe comes from a node in protected mode.
fn require_open(name: &str, response: Option<&String>) -> Result<(), Failure> {
    match response.and_then(|text| Some(&text[text.find(PROTECTED)?..])) {
        Some(why) => Err(Failure::error(format!("{name} is not ready: {}", output::cell(why)))),
        None => Ok(()),
    }
}

impl Health {
    /// `flags` are those of the commands that end a conflict.
    fn print(&self, flags: &[String]) {
        let mut findings = diagnose(&self.survey, flags).findings;
        findings.retain(|finding| finding.cause == Cause::Conflict);
        if findings.is_empty() {
            let Self { verdict, headline, .. } = self;
            output::note(output::cell(&format!(
                "the cluster is {verdict}: {headline} `bellwether doctor` says more"
            )));
        }
        for finding in &findings {
            output::note(anstream::adapter::strip_str(paragraph(finding).trim_end()));
        }
    }
}

/// As `/readyz` says, except that a read replica is ready, too.
async fn readiness(node: &Client, endpoint: &str) -> Result<String, String> {
    let ready = node.readiness_of(endpoint).await.unwrap_or_else(|error| Err(error.to_string()));
    if !ready.as_ref().is_err_and(|why| why.contains(IS_LEARNER)) {
        return ready;
    }
    match node.exchange(endpoint, Method::GET, "/readyz/replica", String::new()).await {
        Ok((200, _)) => Ok(READY_REPLICA.to_owned()),
        Ok((503, why)) => Err(why.trim_start_matches("[-]replica failed: ").to_owned()),
        _ => ready,
    }
}

/// Returns all nodes that respond, and the errors of the other endpoints.
async fn collect(client: &Client) -> (Vec<Row>, Vec<Reason>) {
    let (mut rows, mut unreachable) = (Vec::new(), Vec::new());
    for asked in every_member::ask(client).await {
        let (client, at) = (asked.client.clone(), asked.endpoint().to_owned());
        match asked.status {
            Ok(status) => {
                let ready = readiness(&client, &at).await;
                rows.push(Row { endpoint: asked.url, client, status, ready });
            }
            Err(error) => unreachable.push(Reason::from(&error)),
        }
    }
    (rows, unreachable)
}

/// `None` if the node does not respond in time, or refuses.
async fn get<T: DeserializeOwned>(node: &Client, request: Admin<'_>) -> Option<T> {
    tokio::time::timeout(VERDICT_TIMEOUT, request.send(node)).await.ok()?.ok()
}

/// Asks the leader, which sees the most. A user who may not see the members may not see the verdict either.
async fn health(rows: &[Row]) -> Option<Health> {
    let mut candidates: Vec<&Row> =
        rows.iter().filter(|row| !row.status.members.is_empty() || row.is_in_conflict()).collect();
    candidates.sort_by_key(|row| std::cmp::Reverse((row.status.leads(), row.status.term)));
    for candidate in candidates {
        if let Some(health) = get(&candidate.client, Admin::Diagnosis).await {
            return Some(health);
        }
    }
    None
}

/// Members that other nodes know, but that did not respond.
fn silent(rows: &[Row]) -> Vec<MemberStatus> {
    let mut silent: Vec<MemberStatus> = Vec::new();
    let hidden =
        rows.iter().filter(|row| row.status.members.is_empty()).flat_map(|row| &row.status.silent_members);
    let hidden = hidden.map(|name| MemberStatus { node_id: name.clone(), url: HIDDEN.to_owned() });
    for member in rows.iter().flat_map(|row| row.status.members.clone()).chain(hidden) {
        let has_responded = rows.iter().any(|row| row.status.node_id == member.node_id);
        if !has_responded && silent.iter().all(|known| known.node_id != member.node_id) {
            silent.push(member);
        }
    }
    silent
}

fn silent_json(member: &MemberStatus) -> serde_json::Value {
    let endpoint = Some(&member.url).filter(|url| *url != HIDDEN);
    serde_json::json!({"endpoint": endpoint, "nodeId": member.node_id, "role": "silent", "ready": false})
}

fn silent_cells(member: &MemberStatus) -> [String; COLUMNS] {
    let mut cells = [const { String::new() }; COLUMNS].map(|_| "-".to_owned());
    cells[0].clone_from(&member.node_id);
    cells[1] = "silent".to_owned();
    cells[COLUMNS - 2].clone_from(&member.url);
    cells[COLUMNS - 1] = "no: unreachable".to_owned();
    cells
}

impl Row {
    fn json(&self, health: Option<&Health>) -> serde_json::Value {
        serde_json::json!({
            "endpoint": self.endpoint,
            "nodeId": self.status.node_id,
            "role": self.status.role,
            "term": self.status.term,
            "leaderId": self.status.leader_id,
            "leaderUrl": self.status.leader_url,
            "leaderReason": self.status.leader_reason.as_ref().map(|reason| &reason.name),
            "leadsBecause": self.status.leader_reason.as_ref().map(|reason| &reason.because),
            "revision": self.status.revision,
            "lagEntries": self.lag(),
            "totalKeys": self.status.total_keys,
            "diskBytes": self.status.disk_bytes,
            "freeDiskBytes": self.status.free_disk_bytes,
            "uptimeSeconds": self.status.uptime_seconds,
            "version": self.status.version,
            "logFormat": self.status.log_format.map(|format| format.in_use),
            "rollbackPossible": self.status.log_format.map(|format| format.rollback_possible),
            "ready": self.ready.is_ok(),
            "notReady": self.ready.as_ref().err(),
            "verdict": health.map(|health| &health.verdict),
        })
    }

    /// Whether the node refuses clients because of a conflict.
    fn is_in_conflict(&self) -> bool {
        self.ready.as_ref().is_err_and(|why| why.contains(CHOOSE_A_HISTORY))
    }

    fn awaits_peers(&self) -> bool {
        // The advice after the colon differs between versions.
        let (state, _) = AWAIT_PEERS.split_once(':').expect("it has advice");
        self.ready.as_ref().is_ok_and(|words| words.contains(state))
    }

    /// The number of log entries that the node knows to be committed and has not applied yet.
    fn lag(&self) -> Option<u64> {
        Some(self.status.commit_index?.saturating_sub(self.status.applied_index?))
    }

    fn cells(&self) -> [String; COLUMNS] {
        let status = &self.status;
        [
            status.node_id.clone(),
            status.role.clone(),
            status.term.to_string(),
            or_dash(status.leader_id.as_ref()),
            or_dash(status.revision),
            or_dash(self.lag()),
            status.total_keys.to_string(),
            or_dash(status.disk_bytes.map(size)),
            or_dash(status.free_disk_bytes.map(size)),
            or_dash(status.uptime_seconds.map(format_duration)),
            or_dash(status.version.as_ref()),
            self.endpoint.clone(),
            self.readiness(),
        ]
    }

    fn readiness(&self) -> String {
        match &self.ready {
            Ok(words) => {
                // Nodes of version 0.2 say `ready`.
                let detail = words.strip_prefix("ok").or_else(|| words.strip_prefix("ready"));
                format!("yes{}", detail.unwrap_or_default())
            }
            // The sides of the conflict are printed below the table, once for all nodes.
            Err(why) if self.is_in_conflict() => format!("no: {}", why.split(": ").nth(1).unwrap_or(why)),
            Err(why) => format!("no: {}", why.trim_start_matches("not ready: ")),
        }
    }
}

fn or_dash(cell: Option<impl ToString>) -> String {
    cell.map_or_else(|| "-".to_owned(), |cell| cell.to_string())
}

/// A duration in its two largest units.
fn format_duration(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m{}s", seconds % 60),
        (0, ..) => format!("{hours}h{}m", minutes % 60),
        _ => format!("{days}d{}h", hours % 24),
    }
}

const COLUMNS: usize = 13;
const HEAD: [&str; COLUMNS] = [
    "NODE", "ROLE", "TERM", "LEADER", "REVISION", "LAG", "KEYS", "SIZE", "FREE", "UPTIME", "VERSION",
    "ENDPOINT", "READY",
];

/// The table of nodes, then the errors of endpoints that did not respond. Refused connections are left out, because the
/// default list has more ports than most clusters use.
fn table(rows: &[Row], silent: &[MemberStatus], unreachable: &[Reason]) -> String {
    let mut text = output::table(HEAD, rows.iter().map(Row::cells).chain(silent.iter().map(silent_cells)));
    let refused = Some(bellwether_client::Cause::Connect(ConnectFault::Refused));
    for why in unreachable.iter().filter(|why| why.cause() != refused) {
        text.push_str(&format!("{why}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_aligned_and_lists_silent_members() {
        let member = |name: &str| MemberStatus { node_id: name.into(), url: "http://c:1".into() };
        let status = NodeStatus {
            node_id: "node-1".into(),
            role: "leader".into(),
            term: 12,
            leader_id: Some("node-1".into()),
            leader_url: None,
            total_keys: 3,
            revision: Some(9),
            not_ready: None,
            version: Some("0.1.0".into()),
            uptime_seconds: Some(3_725),
            commit_index: Some(20),
            applied_index: Some(18),
            disk_bytes: Some(66_000_000),
            free_disk_bytes: Some(1_234_000_000),
            members: vec![member("node-1"), member("node-2")],
            ..NodeStatus::default()
        };
        let rows = [Row {
            endpoint: "http://a:1".into(),
            client: Client::new(["a:1"]).expect("an endpoint"),
            status,
            ready: Ok("ok".into()),
        }];
        let unreachable = ["timed out: http://b:1".into()];
        assert_eq!(
            table(&rows, &silent(&rows), &unreachable),
            "NODE    ROLE    TERM  LEADER  REVISION  LAG  KEYS  SIZE   FREE    UPTIME  VERSION  ENDPOINT    READY\n\
             node-1  leader  12    node-1  9         2    3     66 MB  1.2 GB  1h2m    0.1.0    http://a:1  yes\n\
             node-2  silent  -     -       -         -    -     -      -       -       -        http://c:1  no: unreachable\n\
             timed out: http://b:1\n"
        );
    }

    #[test]
    fn durations_are_short() {
        assert_eq!([59, 60, 3_600, 90_000].map(format_duration), ["59s", "1m0s", "1h0m", "1d1h"]);
    }
}
