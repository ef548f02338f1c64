//! Collects the facts of all members for `bellwether doctor`.

use std::time::Duration;

use bellwether_client::internal::reason_of;
use bellwether_client::{Cause, Client, ConnectFault, Error, Reason};
use bellwether_doctor::{Facts, Probe, Survey, Unanswered, diagnose};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use http::Method;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, timeout, timeout_at};

use crate::cli::Failure;

/// The timeout for one node to gather the facts of all members, even if some of them hang.
const GATHER_TIMEOUT: Duration = Duration::from_millis(9500);
/// The timeout for one node's own facts, including its probe.
const FACTS_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for the other endpoints once the first one has responded for all members that it reaches.
const GRACE: Duration = Duration::from_secs(2);

/// Asks the endpoints, which gather the facts of the other members. A member that none of them reaches is then asked
/// at its own address, because it may be on the other side of a partition.
///
/// `are_named` is false for the default ports, which are only a guess and may have no listener.
pub(crate) async fn collect(client: &Client, are_named: bool) -> Result<Survey, Failure> {
    let (mut survey, mut failures) = (Survey::default(), Vec::new());
    let mut members = Vec::new();
    let (responses, statuses) = tokio::join!(query_endpoints(client), client.status());
    for ((url, response), (_, status)) in responses.into_iter().zip(statuses) {
        match response {
            Ok((response, named)) => {
                members.extend(named);
                survey.facts.extend(response.facts);
                survey.unanswered.extend(response.unanswered);
            }
            Err(error) => {
                // An endpoint that reports its status may be late only because it waits for another member.
                let is_only_late = status.is_ok() && matches!(error, Error::Unreachable { .. });
                if are_named && !is_only_late {
                    survey.unusable.push(unanswered(url.clone(), &error));
                }
                note_failure(&mut survey, &mut failures, url, error);
            }
        }
    }

    let has_reported =
        |survey: &Survey, name: &String| survey.facts.iter().any(|facts| facts.node_id == *name);
    members.retain(|(name, url)| !has_reported(&survey, name) && !client.endpoints().contains(url));
    members.retain(|(_, url)| client.trusts(url));
    members.sort();
    members.dedup();
    let cluster = survey.facts.iter().find_map(|facts| facts.cluster_id.clone());
    for ((name, url), response) in
        members.iter().zip(join_all(members.iter().map(|(_, url)| fetch_node_facts(client, url))).await)
    {
        match response {
            Ok((response, _)) => {
                // Behind a tunnel, the advertised address may lead to another cluster on this machine.
                let is_ours = |facts: &Facts| {
                    cluster.is_none() || facts.cluster_id.is_none() || facts.cluster_id == cluster
                };
                survey.facts.extend(
                    response.facts.into_iter().filter(|facts| facts.node_id == *name && is_ours(facts)),
                );
            }
            Err(error) => note_failure(&mut survey, &mut failures, url.clone(), error),
        }
    }

    identify_joining_nodes(&mut survey);
    // Even without any response, an expired certificate is a finding.
    if survey.facts.is_empty() && diagnose(&survey, &[]).findings.is_empty() {
        let refusal = failures.iter().find(|error| !matches!(error, Error::Unreachable { .. })).cloned();
        let why = failures.iter().map(Reason::from).collect();
        return Err(refusal.unwrap_or(Error::Unreachable { why }).into());
    }
    Ok(survey)
}

/// A node that is joining does not show its member id, but its cluster lists it as a learner that answers.
fn identify_joining_nodes(survey: &mut Survey) {
    let members = survey.facts.iter().flat_map(|facts| &facts.members);
    let learners: Vec<_> = members.filter(|it| !it.voter && !it.silent).cloned().collect();
    for facts in survey.facts.iter_mut().filter(|facts| facts.member_id.is_none()) {
        let learner = learners.iter().find(|learner| learner.node_id == facts.node_id);
        facts.member_id = learner.map(|learner| learner.member_id.clone());
    }
}

/// The client's own failure to reach a URL replaces that of a node.
fn note_failure(survey: &mut Survey, failures: &mut Vec<Error>, url: String, error: Error) {
    let failure = unanswered(url, &error);
    failures.push(error);
    survey.unanswered.retain(|other| other.url != failure.url);
    survey.unanswered.push(failure);
}

fn unanswered(url: String, error: &Error) -> Unanswered {
    let has_expired = error.cause() == Some(Cause::Connect(ConnectFault::Expired));
    Unanswered { url, has_expired, why: Reason::from(error).to_string() }
}

/// The facts that one node has sent, and the names and URLs of the members that it knows.
type FactsResponse = Result<(Survey, Vec<(String, String)>), Error>;

/// The responses in the order of the endpoints. A paused node delays them only by [`GRACE`].
async fn query_endpoints(client: &Client) -> Vec<(String, FactsResponse)> {
    let late = |url: &String| (url.clone(), Err(Error::Unreachable { why: Reason::silence_of(url) }));
    let mut responses: Vec<(String, FactsResponse)> = client.endpoints().iter().map(late).collect();
    let numbered = async |(index, url): (usize, &String)| (index, fetch_cluster_facts(client, url).await);
    let mut asking: FuturesUnordered<_> = client.endpoints().iter().enumerate().map(numbered).collect();

    let mut deadline = Instant::now() + GATHER_TIMEOUT;
    while let Ok(Some((index, response))) = timeout_at(deadline, asking.next()).await {
        // A wiped node responds at once, but knows no members. The others need longer without a quorum.
        if response.as_ref().is_ok_and(|(_, members)| !members.is_empty()) {
            deadline = deadline.min(Instant::now() + GRACE);
        }
        responses[index].1 = response;
    }
    responses
}

async fn fetch_cluster_facts(client: &Client, url: &str) -> FactsResponse {
    match get(client, url, "/v1/diagnosis?probe=true").await {
        Ok(survey) => Ok(with_members(survey)),
        Err(error) => public_facts(client, url, error).await,
    }
}

/// A node that does not know the cluster's users yet refuses its facts, but its status says what it waits for.
async fn public_facts(client: &Client, url: &str, refusal: Error) -> FactsResponse {
    if !matches!(refusal, Error::Server { status: 503, .. }) {
        return Err(refusal);
    }
    match get(client, url, "/status").await {
        Ok(PublicStatus { node_id, version, uptime_seconds, not_ready, members }) if members.is_empty() => {
            let not_ready = Some(not_ready);
            let probe = Some(Probe::default());
            let facts = Facts { node_id, version, uptime_seconds, not_ready, probe, ..Facts::default() };
            Ok(with_members(Survey { facts: vec![facts], ..Survey::default() }))
        }
        _ => Err(refusal),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PublicStatus {
    node_id: String,
    version: String,
    uptime_seconds: u64,
    not_ready: String,
    members: Vec<IgnoredAny>,
}

/// Asks a node for its own facts.
async fn fetch_node_facts(client: &Client, url: &str) -> FactsResponse {
    let asking = async {
        match get(client, url, "/v1/facts?probe=true").await {
            Ok(facts) => Ok(with_members(Survey { facts: vec![facts], ..Survey::default() })),
            Err(error) => public_facts(client, url, error).await,
        }
    };
    let late = |_| Error::Unreachable { why: Reason::silence_of(url) };
    timeout(FACTS_TIMEOUT, asking).await.map_err(late)?
}

fn with_members(survey: Survey) -> (Survey, Vec<(String, String)>) {
    let members = survey.facts.iter().flat_map(|facts| &facts.members);
    let members = members.map(|member| (member.node_id.clone(), member.url.clone())).collect();
    (survey, members)
}

async fn get<T: DeserializeOwned>(client: &Client, url: &str, path: &str) -> Result<T, Error> {
    let node = client.of([url])?;
    match node.exchange(&node.endpoints()[0], Method::GET, path, String::new()).await? {
        (200, text) => serde_json::from_str(&text)
            .map_err(|error| Error::Server { status: 200, message: format!("unreadable facts: {error}") }),
        (status, text) => {
            let refusal: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
            let message = ["hint", "error"].iter().find_map(|field| refusal[field].as_str());
            let message = message.unwrap_or("the node refused to answer").to_owned();
            Err(match status {
                401 | 403 => Error::Unauthenticated { message: reason_of(message) },
                _ => Error::Server { status, message },
            })
        }
    }
}
