//! `POST /v1/compact`: discards the history up to a revision.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::REVISION;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::error::Result;
use bellwether_base::types::Revision;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CompactReply {
    /// Always `true`.
    success: bool,
    /// The oldest revision that can still be read.
    compacted_revision: Revision,
}

struct Compaction(Revision);

impl Write for Compaction {
    type Result = CompactReply;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<CompactReply>> {
        let done =
            WriteOutcome::applied(writer.session().compact(self.0, writer.options).await?, |it| it.revision)?;
        Ok(done.map(|_| CompactReply { success: true, compacted_revision: self.0 }))
    }
}

pub(crate) async fn post(request: &Request<'_>) -> ApiResult {
    let missing = || ApiError::invalid("the parameter revision is missing; add ?revision=N");
    let written = request.write(Compaction(request.query.number(REVISION).ok_or_else(missing)?)).await?;
    Ok(written.reply(&written.result))
}
