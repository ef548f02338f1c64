//! `GET /v1/facts` and `POST /v1/diagnosis`: this node's measurements, and the findings from those of all nodes.
//!
//! The client collects the facts, because it may reach nodes that cannot reach each other. The diagnosis depends
//! only on the request, so any node gives the same one.

use http::StatusCode;
use serde::Deserialize;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use bellwether_api::RequestBody;
use bellwether_base::env::panics;
use bellwether_doctor::{Survey, diagnose};

/// The rules compare each member with each other one, so their input is limited. Clusters have three to seven.
const MAX_NODES: usize = 32;
/// Room for the facts of that many nodes about each other.
const MAX_SURVEY_BYTES: usize = 512 * 1024;

#[derive(Deserialize)]
struct Question {
    #[serde(flatten)]
    survey: Survey,
    /// The `--endpoint` of the suggested commands.
    endpoint: Option<String>,
}

pub fn facts(request: &Request<'_>) -> ApiResult {
    Ok(reply::json(StatusCode::OK, &request.session.facts()?))
}

pub async fn diagnosis(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let (text, _share) = request.body(body).await?;
    let Question { survey, endpoint } = panics::parse(|| parse(&text))?.map_err(|why| {
        ApiError::invalid(why).with_hint(r#"send the replies of GET /v1/facts as {"facts":[...]}"#)
    })?;

    // Like a parser, the rules share no state, and compute with whatever numbers the client has sent.
    let flags: Vec<String> = endpoint.into_iter().flat_map(|url| ["--endpoint".to_owned(), url]).collect();
    Ok(reply::json(StatusCode::OK, &panics::parse(|| diagnose(&survey, &flags))?))
}

fn parse(text: &[u8]) -> Result<Question, String> {
    /// A suggested command repeats the endpoint, so it must be as short as a URL.
    const MAX_ENDPOINT_BYTES: usize = 2048;

    if text.len() > MAX_SURVEY_BYTES {
        return Err(format!("the facts have more than {MAX_SURVEY_BYTES} bytes"));
    }
    let question: Question =
        serde_json::from_slice(text).map_err(|error| format!("invalid facts: {error}"))?;
    if question.endpoint.as_ref().is_some_and(|endpoint| endpoint.len() > MAX_ENDPOINT_BYTES) {
        return Err(format!("the endpoint has more than {MAX_ENDPOINT_BYTES} bytes"));
    }
    let Survey { facts, outdated, unanswered } = &question.survey;
    let lists = facts.iter().flat_map(|facts| [facts.members.len(), facts.settings.len()]);
    match lists.chain([facts.len(), outdated.len(), unanswered.len()]).all(|length| length <= MAX_NODES) {
        true => Ok(question),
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
