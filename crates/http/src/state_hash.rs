//! `GET /v1/state-hash`: one hash over all data of a node.

use schemars::JsonSchema;
use serde::Serialize;

use super::error::ApiResult;
use super::reply;
use bellwether_api::long_reads::LongReadQueue;
use bellwether_node::Session;

#[derive(Serialize, JsonSchema)]
pub struct HashReply {
    /// `term.index` of the last applied entry. Only hashes at the same entry can be compared.
    applied: Option<String>,
    hash: String,
}

pub async fn get(session: &Session, hashes: &LongReadQueue) -> ApiResult {
    let _permit = hashes.acquire().await?;
    let (applied, hash) = session.state_hash().await?;
    let hash = blake3::Hash::from(hash).to_hex().to_string();
    let body = HashReply { applied: applied.map(|at| at.to_string()), hash };
    Ok(reply::ok(session, &body))
}
