//! `POST /v1/upgrade/finish`: makes the cluster use the newest format.

use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::ApiResult;
use crate::request::Request;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::error::Result;

#[derive(Serialize, JsonSchema)]
pub(crate) struct UpgradeFinished {
    /// Always `true`.
    success: bool,
}

struct Finish;

impl Write for Finish {
    type Result = UpgradeFinished;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<UpgradeFinished>> {
        writer.session().finish_upgrade(writer.options.timeout).await?;
        Ok(WriteOutcome::at(0, UpgradeFinished { success: true }))
    }
}

pub(crate) async fn finish(request: &Request<'_>) -> ApiResult {
    let written = request.write(Finish).await?;
    Ok(written.reply(&written.result))
}
