//! `GET /v1/state-hash`: one hash over all data of a node.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::ApiResult;
use crate::request::Request;

#[derive(Serialize, JsonSchema)]
pub(crate) struct HashReply {
    /// `term.index` of the last applied entry. Only hashes at the same entry can be compared.
    applied: Option<String>,
    /// The hash, in hexadecimal.
    hash: String,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let (applied, hash) = request.session.state_hash().await?;
    let hash = blake3::Hash::from(hash).to_hex().to_string();
    let body = HashReply { applied: applied.map(|at| at.to_string()), hash };
    Ok(request.reply(&body))
}
