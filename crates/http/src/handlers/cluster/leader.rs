//! `POST /v1/leader`: transfers the leadership to another node.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::TO;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::error::Result;
use bellwether_base::types::MemberId;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TransferReply {
    /// Always `true`.
    success: bool,
    /// The name of the new leader.
    leader_id: String,
}

/// `None`: to the best other voter.
struct Transfer(Option<MemberId>);

impl Write for Transfer {
    type Result = TransferReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<TransferReply>> {
        let leader = writer.session().move_leader(self.0, writer.options.timeout).await?;
        Ok(WriteOutcome::at(0, TransferReply { success: true, leader_id: leader.to_string() }))
    }
}

pub(crate) async fn post(request: &Request<'_>) -> ApiResult {
    let members = request.session.status().members;
    let voter = |name: &str| {
        let named = members.iter().find(|member| member.voter && member.name.as_str() == name);
        named.map(|member| member.id).ok_or_else(|| ApiError::invalid(format!("unknown voter {name:?}")))
    };

    let written = request.write(Transfer(request.query.text(TO).map(voter).transpose()?)).await?;
    Ok(written.reply(&written.result))
}
