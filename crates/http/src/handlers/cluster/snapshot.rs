//! `GET /v1/snapshot`: a backup of everything, sent while it is made. `GET /v1/snapshot/changes` continues it,
//! and `POST /v1/snapshot/stored` confirms that the client has stored either.

use axum::body::Body;
use bytes::Bytes;
use futures::Stream;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::Request;
use crate::request::params::{RECEIPT, SINCE};
use bellwether_api::body_of_chunks;
use bellwether_base::error::Error;
use bellwether_node::session::{BackupParts, Receipt, ResumePoint};

/// A request with this header asks for a receipt, and its response has one.
const RECEIPT_HEADER: HeaderName = HeaderName::from_static("x-bellwether-receipt");

#[derive(Serialize, JsonSchema)]
pub(crate) struct StoredReply {
    /// Always `true`.
    success: bool,
}

pub(crate) async fn get(request: &Request<'_>) -> ApiResult {
    let (session, permit) = (request.session, request.shared.long_calls.enter()?);
    let mut backup = session.backup(rest(request.headers)).await?;
    let receipt = if request.headers.contains_key(RECEIPT_HEADER) { backup.take_receipt() } else { None };

    let BackupParts { revision, tag, from, bytes, is_possibly_stale, .. } = backup;
    let mut response = Response::new(Body::from_stream(stream(backup, permit)));
    if from > 0 {
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    let mut response = reply::with_node_headers(session, response);
    let headers = response.headers_mut();
    headers.insert(reply::REVISION, revision.into());
    if is_possibly_stale {
        headers.insert(reply::MAY_BE_OLDER, HeaderValue::from_static("true"));
    }
    headers.insert(header::CONTENT_LENGTH, (bytes - from).into());
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    let name = format!("attachment; filename=\"bellwether-{revision}.db\"");
    let mut texts = vec![(header::CONTENT_DISPOSITION, name), (header::ETAG, format!("\"{tag:x}\""))];
    texts.extend(receipt.map(|receipt| (RECEIPT_HEADER, receipt.to_string())));
    if from > 0 {
        texts.push((header::CONTENT_RANGE, format!("bytes {from}-{}/{bytes}", bytes - 1)));
    }
    headers
        .extend(texts.into_iter().filter_map(|(name, text)| Some((name, HeaderValue::try_from(text).ok()?))));
    Ok(response)
}

pub(crate) async fn changes(request: &Request<'_>) -> ApiResult {
    let (session, long_reads) = (request.session, request.long_reads());
    let _entered = long_reads.enter()?;
    let since = request.query.number(SINCE);
    let (page, mut receipt) =
        session.backup_changes(since, &long_reads.collecting(), request.timeout()).await?;
    // A client that will not confirm what it has stored is taken at its word.
    if let Some(unconfirmed) = receipt.take_if(|_| !request.headers.contains_key(RECEIPT_HEADER)) {
        session.confirm_backup(unconfirmed)?;
    }

    let mut response = reply::with_node_headers(session, Response::new(body_of_chunks(page)));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(reply::OCTETS));
    headers
        .extend(receipt.and_then(|it| Some((RECEIPT_HEADER, HeaderValue::try_from(it.to_string()).ok()?))));
    Ok(response)
}

pub(crate) fn stored(request: &Request<'_>) -> ApiResult {
    let invalid =
        || ApiError::invalid("the parameter receipt must repeat the header X-Bellwether-Receipt of a backup");
    let receipt = request.query.text(RECEIPT).and_then(Receipt::parse).ok_or_else(invalid)?;
    request.session.confirm_backup(receipt)?;
    Ok(reply::json(StatusCode::OK, &StoredReply { success: true }))
}

/// The rest of a backup that a client has received in part. `If-Range` must have the backup's tag, and
/// `Range` must go from a byte to the end. Otherwise the whole backup is sent, as HTTP allows.
fn rest(headers: &HeaderMap) -> Option<ResumePoint> {
    let text = |name| headers.get(name)?.to_str().ok();
    let tag = text(header::IF_RANGE)?.strip_prefix('"')?.strip_suffix('"')?;
    let from = text(header::RANGE)?.strip_prefix("bytes=")?.strip_suffix('-')?;
    Some(ResumePoint { tag: u64::from_str_radix(tag, 16).ok()?, from: from.parse().ok()? })
}

/// The permit is kept until the client has everything, or has left.
fn stream(mut backup: BackupParts, permit: OwnedSemaphorePermit) -> impl Stream<Item = Result<Bytes, Error>> {
    async_stream::try_stream! {
        let _permit = permit;
        while let Some(part) = backup.next().await? {
            yield part;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_resumes_by_tag_and_offset() {
        let asked = |range: &'static str, tag: &'static str| {
            let headers = [(header::RANGE, range), (header::IF_RANGE, tag)];
            rest(&headers.into_iter().map(|(name, text)| (name, HeaderValue::from_static(text))).collect())
        };
        assert_eq!(asked("bytes=7-", "\"1f\""), Some(ResumePoint { tag: 31, from: 7 }));
        for (range, tag) in
            [("bytes=7-9", "\"1f\""), ("bytes=-7", "\"1f\""), ("7-", "\"1f\""), ("bytes=7-", "1f")]
        {
            assert_eq!(asked(range, tag), None, "{range} {tag}");
        }
    }
}
