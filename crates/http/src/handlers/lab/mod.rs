//! `/v1/lab`: faults on demand, on nodes started with `--lab`.
//!
//! This module has the faults of the network, and silent corruption of a value. The others have a module each.

pub(crate) mod lessons;
pub(crate) mod machine;
pub(crate) mod nodes;

use std::io;
use std::time::Duration;

use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use bellwether_api::RequestBody;
use bellwether_base::env::panics;
use bellwether_node::session::lab::{Counts, Lab, LinkState, Rules, WayState};

/// The longest delay. Longer delays only fill memory.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The rules for one direction of a link, as users write them.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct RulesJson {
    delay_ms: u64,
    cut: bool,
    loss: f64,
    duplicate: f64,
    reorder: f64,
}

impl RulesJson {
    fn of(rules: Rules) -> Self {
        let Rules { delay, cut, loss, duplicate, reorder } = rules;
        Self { delay_ms: delay.as_millis() as u64, cut, loss, duplicate, reorder }
    }

    fn check(self) -> Result<Rules, ApiError> {
        let Self { delay_ms, cut, loss, duplicate, reorder } = self;
        let delay = Duration::from_millis(delay_ms);
        if delay > MAX_DELAY {
            let max = MAX_DELAY.as_millis();
            return Err(ApiError::invalid(format!("delayMs must be 0 to {max}")));
        }
        for (name, chance) in [("loss", loss), ("duplicate", duplicate), ("reorder", reorder)] {
            if !(0.0..=1.0).contains(&chance) {
                return Err(ApiError::invalid(format!("{name} must be a probability from 0 to 1")));
            }
        }
        Ok(Rules { delay, cut, loss, duplicate, reorder })
    }
}

/// The body of a request that sets a link. If a direction is left out, that direction is healed.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct LinkRequest {
    send: RulesJson,
    receive: RulesJson,
    seed: Option<u64>,
}

#[derive(Serialize)]
struct DirectionReply {
    #[serde(flatten)]
    rules: RulesJson,
    counts: CountsReply,
}

#[derive(Serialize)]
struct CountsReply {
    passed: u64,
    delayed: u64,
    cut: u64,
    lost: u64,
    duplicated: u64,
    reordered: u64,
}

impl DirectionReply {
    fn of(WayState { rules, counts }: WayState) -> Self {
        let Counts { passed, delayed, cut, lost, duplicated, reordered } = counts;
        let counts = CountsReply { passed, delayed, cut, lost, duplicated, reordered };
        Self { rules: RulesJson::of(rules), counts }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LinkReply {
    node_id: String,
    send: DirectionReply,
    receive: DirectionReply,
}

impl LinkReply {
    fn of(link: LinkState) -> Self {
        Self {
            node_id: link.peer.to_string(),
            send: DirectionReply::of(link.send),
            receive: DirectionReply::of(link.receive),
        }
    }
}

#[derive(Serialize)]
struct NetworkReply {
    links: Vec<LinkReply>,
}

/// The links of this node, and what happened to their messages.
pub(crate) fn network(request: &Request<'_>) -> ApiResult {
    let links = lab(request)?.network().into_iter().map(LinkReply::of).collect();
    Ok(reply::json(StatusCode::OK, &NetworkReply { links }))
}

/// Sets both directions of one link.
pub(crate) async fn set_link(request: &Request<'_>, body: impl RequestBody) -> ApiResult {
    let (lab, peer) = (lab(request)?, request.name()?);
    let example = r#"such as {"send":{"delayMs":100},"receive":{"cut":true}}; also loss, duplicate, reorder (0 to 1), and seed"#;
    let wanted: LinkRequest = read(request, body, example).await?;
    let set = lab.set_link(&peer, wanted.send.check()?, wanted.receive.check()?, wanted.seed);
    let link = set.ok_or_else(|| {
        let known: Vec<String> = lab.network().iter().map(|link| link.peer.to_string()).collect();
        let hint = format!("the other nodes are {}", known.join(", "));
        ApiError::invalid(format!("unknown node {peer:?}")).with_hint(hint)
    })?;
    Ok(reply::json(StatusCode::OK, &LinkReply::of(link)))
}

/// Heals all links. The counters keep their values.
pub(crate) fn heal(request: &Request<'_>) -> ApiResult {
    lab(request)?.heal();
    network(request)
}

#[derive(Serialize)]
struct CorruptReply<'a> {
    success: bool,
    key: &'a str,
}

/// Flips a bit of the key's value, only in this node's database.
pub(crate) async fn corrupt(request: &Request<'_>) -> ApiResult {
    let (lab, key) = (lab(request)?, request.name()?);
    lab.damage(&key).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => ApiError::key_not_found(&key).with_hint(error.to_string()),
        _ => ApiError::invalid(format!("cannot corrupt the database: {error}")),
    })?;
    Ok(reply::json(StatusCode::OK, &CorruptReply { success: true, key: &key }))
}

/// The lab, if the node was started with `--lab`.
fn lab<'a>(request: &Request<'a>) -> Result<Lab<'a>, ApiError> {
    request.session.lab()?.ok_or_else(|| ApiError::not_found().with_hint("start the node with --lab"))
}

/// Reads the JSON in the request's body. A refusal shows the `example`.
async fn read<T: DeserializeOwned>(
    request: &Request<'_>,
    body: impl RequestBody,
    example: &'static str,
) -> Result<T, ApiError> {
    let (text, _reservation) = request.body(body).await?;
    panics::catch_in_parser(|| serde_json::from_slice(&text))?
        .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")).with_hint(example))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_checked() {
        let good = RulesJson { delay_ms: 100, loss: 0.5, ..RulesJson::default() };
        assert_eq!(good.check().expect("good").delay, Duration::from_millis(100));
        for bad in [
            RulesJson { delay_ms: 60_001, ..good },
            RulesJson { loss: 1.5, ..good },
            RulesJson { duplicate: -0.1, ..good },
            RulesJson { reorder: f64::NAN, ..good },
        ] {
            assert!(bad.check().is_err(), "{bad:?}");
        }
        assert!(serde_json::from_str::<LinkRequest>(r#"{"sent":{}}"#).is_err(), "a misspelt direction");
    }
}
