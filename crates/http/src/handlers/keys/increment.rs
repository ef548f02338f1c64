//! `POST /v1/increment/{key}`: adds to an integer. The node computes the sum, so many clients can count at the
//! same time.

use bytes::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply;
use crate::reply::error::ApiResult;
use crate::request::Request;
use crate::request::params::BY;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_base::error::Result;
use bellwether_base::types::Revision;
use bellwether_node::session::ops::{Increment, Incremented};

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IncrementReply<'a> {
    /// Always `true`.
    success: bool,
    /// The key.
    key: &'a str,
    /// The value after the addition.
    value: i64,
    /// The revision of this write.
    revision: Revision,
    /// The revision at which the key was created.
    create_revision: Revision,
    /// The number of writes since the key was created.
    version: u64,
}

impl Write for Increment {
    type Result = Incremented;

    const TAKES_CONDITION: bool = true;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<Incremented>> {
        let written = writer.session().increment(self, writer.condition, writer.options).await?;
        WriteOutcome::applied(written, |it| it.revision)
    }
}

pub(crate) async fn post(request: &Request<'_>) -> ApiResult {
    let (key, by) = (request.key()?, request.query.integer(BY).unwrap_or(1));
    let written = request.write(Increment { key: Bytes::copy_from_slice(key.as_bytes()), by }).await?;

    let Incremented { revision, create_revision, version, value } = written.result;
    let mut response = written.reply(&IncrementReply {
        success: true,
        key: &key,
        value,
        revision,
        create_revision,
        version,
    });
    response.headers_mut().insert(http::header::ETAG, reply::etag(revision));
    Ok(response)
}
