//! `GET /v1/top`: the busiest clients and key prefixes of this node.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::ApiResult;
use crate::request::Request;
use bellwether_node::session::{Busiest, ClientUsage, Load, SlowRequest};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopLoad {
    reads: u64,
    writes: u64,
    /// The sum of the durations of these requests.
    total_ms: f64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct TopClient {
    address: String,
    user: Option<String>,
    #[serde(flatten)]
    load: TopLoad,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct TopPrefix {
    prefix: String,
    #[serde(flatten)]
    load: TopLoad,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct TopReply {
    /// The time that the numbers cover.
    seconds: f64,
    total: TopLoad,
    clients: Vec<TopClient>,
    prefixes: Vec<TopPrefix>,
    /// The addresses that hold the most connections, watches and leases.
    usage: Vec<ClientUsage>,
    /// The last 20 requests of the slow-request log, the newest first.
    slow: Vec<SlowRequest>,
}

impl From<Load> for TopLoad {
    fn from(Load { reads, writes, time }: Load) -> Self {
        Self { reads, writes, total_ms: time.as_micros() as f64 / 1000.0 }
    }
}

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let Busiest { window, total, clients, prefixes } = request.session.busiest()?;
    let clients = clients
        .into_iter()
        .map(|it| TopClient { address: it.address.to_string(), user: it.user, load: it.load.into() })
        .collect();
    let prefixes =
        prefixes.into_iter().map(|it| TopPrefix { prefix: it.prefix, load: it.load.into() }).collect();
    let slow = request.session.slow_requests()?;
    let body = TopReply {
        seconds: window.as_millis() as f64 / 1000.0,
        total: total.into(),
        clients,
        prefixes,
        usage: request.session.client_usage()?,
        slow,
    };
    Ok(request.reply(&body))
}
