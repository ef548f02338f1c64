//! `GET /v1/token`: exchanges a token that is in use for a newer one. `POST /v1/token/rotate-key` ends all tokens.
//!
//! A token lives as long as it is used, but each node knows only its own requests, and forgets them when it restarts.
//! A token that was made a moment ago is valid on all nodes. So a long-running client renews its token regularly.

use http::{HeaderValue, header};
use schemars::JsonSchema;
use serde::Serialize;

use crate::reply::error::ApiResult;
use crate::request::Request;
use crate::request::write::{Write, WriteOutcome, Writer};
use bellwether_api::credentials::Head;
use bellwether_base::error::Result;

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenReply {
    /// The token to use from now on. It is missing if the request had none that can be renewed.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// The milliseconds after which to ask again.
    #[serde(skip_serializing_if = "Option::is_none")]
    renew_after_ms: Option<u64>,
}

pub(crate) fn get(request: &Request<'_>) -> ApiResult {
    let sent = Head { headers: request.headers, remote: None }.token();
    let (token, renew_after) = sent.and_then(|token| request.session.renew_token(token)).unzip();
    let mut response =
        request.reply(&TokenReply { token, renew_after_ms: renew_after.map(|it| it.as_millis() as u64) });
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct KeyRotated {
    /// Always `true`.
    success: bool,
}

struct RotateKey;

impl Write for RotateKey {
    type Result = KeyRotated;

    async fn submit(self, writer: &Writer<'_>) -> Result<WriteOutcome<KeyRotated>> {
        let written = writer.session().rotate_token_key(writer.options).await?;
        Ok(WriteOutcome::applied(written, |done| done.revision)?.map(|_| KeyRotated { success: true }))
    }
}

pub(crate) async fn rotate_key(request: &Request<'_>) -> ApiResult {
    let written = request.write(RotateKey).await?;
    Ok(written.reply(&written.result))
}
