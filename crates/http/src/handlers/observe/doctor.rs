//! `/v1/facts` and `/v1/diagnosis`: this node's measurements, and the findings from those of all nodes.
//!
//! With `GET`, this node gathers the facts from the other members, so one address is enough. With `POST`, the client
//! brings them, because in a partition it may reach nodes that cannot reach each other.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::{ENDPOINT, PROBE};
use crate::{relay, reply};
use bellwether_api::RequestBody;
use bellwether_base::env::panics;
use bellwether_doctor::{Facts, Member, Report, Survey, Unanswered, diagnose};
use bellwether_node::{Caller, RelayError, Session};

/// The timeout for a member's facts. A node that is short of CPU time is slow to respond, but its facts matter most.
const FACTS_TIMEOUT: Duration = Duration::from_secs(2);
/// The additional time for its probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for a member that answers no pings.
const SILENT_MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection takes up to five round trips, and a probe makes another one.
const ROUND_TRIPS: u32 = 14;
/// A suggested command repeats the endpoint, so it must be as short as a URL.
const MAX_ENDPOINT_BYTES: usize = 2048;
/// The rules compare each member with each other one, so their input is limited. Clusters have three to seven.
const MAX_NODES: usize = 32;
/// Room for the facts of that many nodes about each other.
const MAX_SURVEY_BYTES: usize = 512 * 1024;

#[derive(Deserialize)]
struct DiagnosisRequest {
    #[serde(flatten)]
    survey: Survey,
    /// The `--endpoint` of the suggested commands.
    endpoint: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct DiagnosisReply {
    #[serde(flatten)]
    report: Report,
    /// The measurements from which the report was made, this node's first.
    facts: Vec<Facts>,
    /// The members that did not respond.
    unanswered: Vec<Unanswered>,
}

pub(crate) async fn facts(request: &Request<'_>) -> ApiResult {
    if request.query.flag(PROBE) {
        request.session.probe().await?;
    }
    Ok(reply::json(StatusCode::OK, &request.session.facts()?))
}

pub(crate) async fn cluster_diagnosis(request: &Request<'_>) -> ApiResult {
    let (session, probed) = (request.session, request.query.flag(PROBE));
    let flags = flags_for(session, request.query.text(ENDPOINT)).map_err(ApiError::invalid)?;
    let _permit = request.shared.long_calls.enter()?;

    // A node that has lost its disk is listed as two members for a while, but answers only as one.
    let mut members = session.facts()?.members;
    members.retain(|member| member.node_id != session.config().name.as_str());
    members.sort_by_key(|member| member.round_trip_ms.is_some());
    let members: BTreeMap<_, _> = members.iter().map(|member| (&member.node_id, member)).collect();
    let asking = join_all(members.values().map(|member| facts_of(session, member, probed)));
    let (answers, own_probe) =
        tokio::join!(asking, async { if probed { session.probe().await } else { Ok(()) } });
    own_probe?;

    let mut survey = Survey { facts: vec![session.facts()?], ..Survey::default() };
    for (member, answer) in members.values().zip(answers) {
        match answer {
            Ok(facts) => survey.facts.push(facts),
            Err(error) => survey.unanswered.push(Unanswered {
                url: member.url.clone(),
                why: error.to_string(),
                has_expired: false,
            }),
        }
    }
    let report = diagnose(&survey, &flags);
    let Survey { facts, unanswered, .. } = survey;
    Ok(reply::json(StatusCode::OK, &DiagnosisReply { report, facts, unanswered }))
}

async fn facts_of(session: &Session, member: &Member, probed: bool) -> Result<Facts, RelayError> {
    let (target, timeout) = match probed {
        true => ("/v1/facts?probe=true", FACTS_TIMEOUT + PROBE_TIMEOUT),
        false => ("/v1/facts", FACTS_TIMEOUT),
    };
    let timeout = match member.round_trip_ms {
        None if member.silent => SILENT_MEMBER_TIMEOUT,
        round_trip_ms => {
            timeout + Duration::from_millis(round_trip_ms.unwrap_or(0.0).min(300.0) as u64) * ROUND_TRIPS
        }
    };
    let late =
        |_| RelayError::Broken(format!("it did not answer {} within {timeout:.0?}", session.config().name));
    let text =
        tokio::time::timeout(timeout, relay::get(session, &member.node_id, target)).await.map_err(late)??;
    serde_json::from_slice(&text).map_err(|error| RelayError::Broken(format!("unreadable facts: {error}")))
}

/// The flags with which a command reaches this endpoint as the caller.
fn flags_for(session: &Session, endpoint: Option<&str>) -> Result<Vec<String>, String> {
    if endpoint.is_some_and(|url| url.len() > MAX_ENDPOINT_BYTES) {
        return Err(format!("the endpoint has more than {MAX_ENDPOINT_BYTES} bytes"));
    }
    let mut flags = Vec::new();
    if let Some(url) = endpoint {
        flags.extend(["--endpoint".to_owned(), url.to_owned()]);
    }
    if let Caller::User { name, .. } = session.caller() {
        flags.extend(["--user".to_owned(), name.to_string()]);
    }
    Ok(flags)
}

pub(crate) async fn diagnosis(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let (text, _reservation) = request.body(body).await?;
    let DiagnosisRequest { survey, endpoint } = panics::catch_in_parser(|| parse(&text))?.map_err(|why| {
        ApiError::invalid(why).with_hint(r#"send the replies of GET /v1/facts as {"facts":[...]}"#)
    })?;

    let flags = flags_for(request.session, endpoint.as_deref()).map_err(ApiError::invalid)?;

    // Like a parser, the rules share no state, and compute with whatever numbers the client has sent.
    Ok(reply::json(StatusCode::OK, &panics::catch_in_parser(|| diagnose(&survey, &flags))?))
}

fn parse(text: &[u8]) -> Result<DiagnosisRequest, String> {
    if text.len() > MAX_SURVEY_BYTES {
        return Err(format!("the facts have more than {MAX_SURVEY_BYTES} bytes"));
    }
    let parsed: DiagnosisRequest =
        serde_json::from_slice(text).map_err(|error| format!("invalid facts: {error}"))?;
    let Survey { facts, unanswered, .. } = &parsed.survey;
    let lists =
        facts.iter().flat_map(|facts| [facts.members.len(), facts.settings.len(), facts.alarms.len()]);
    let sides = facts.iter().filter_map(|facts| facts.conflict.as_ref()).map(|conflict| &conflict.sides);
    let lists =
        lists.chain(sides.flat_map(|sides| sides.iter().map(|side| side.nodes.len()).chain([sides.len()])));
    match lists.chain([facts.len(), unanswered.len()]).all(|length| length <= MAX_NODES) {
        true => Ok(parsed),
        false => Err(format!("a list has more than {MAX_NODES} items")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_input_is_limited_but_may_come_from_another_version() {
        let accepts = |body: serde_json::Value| parse(body.to_string().as_bytes()).is_ok();
        assert!(accepts(json!({"facts": [{"nodeId": "a", "fromTheFuture": 1}]})));
        assert!(!accepts(json!({"facts": vec![json!({}); MAX_NODES + 1]})));
        assert!(!accepts(json!({"facts": [{"members": vec![json!({}); MAX_NODES + 1]}]})));
        assert!(!accepts(json!({"facts": [{"nodeId": "a".repeat(MAX_SURVEY_BYTES)}]})));
        assert!(!accepts(json!([])));
    }
}
