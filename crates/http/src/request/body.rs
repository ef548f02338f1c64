//! Reads a request's body, within limits of size and time.

use std::time::Duration;

use axum::body::Bytes;
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;

use crate::reply::error::ApiError;
use bellwether_api::RequestBody;
use bellwether_api::limits::MAX_BODY_BYTES;
use bellwether_api::memory::ArrivingBody;
use bellwether_node::{Budget, Reservation};

/// The time for a body, and again for each further 1.5 MiB that it declares. 1.5 MiB in 10 s is 150 KB/s.
/// A slower client would hold a slot in the limit of concurrent requests that other clients could use.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the body. The reservation counts the body's memory, and must be kept as long as the body.
pub(crate) async fn read(
    headers: &HeaderMap,
    body: impl RequestBody,
    bodies: &Budget,
    max_bytes: usize,
) -> Result<(Bytes, Option<Reservation>), ApiError> {
    read_within(BODY_TIMEOUT, headers, body, bodies, max_bytes).await
}

/// Whether a `Content-Encoding` leaves the body as it is. Many clients name their charset there by mistake.
fn is_plain(codings: &HeaderValue) -> bool {
    const PLAIN: [&str; 11] = [
        "",
        "identity",
        "none",
        "utf-8",
        "utf8",
        "us-ascii",
        "ascii",
        "iso-8859-1",
        "binary",
        "7bit",
        "8bit",
    ];
    let is_plain = |coding: &str| PLAIN.iter().any(|plain| coding.trim().eq_ignore_ascii_case(plain));
    codings.to_str().is_ok_and(|codings| codings.split(',').all(is_plain))
}

async fn read_within(
    timeout: Duration,
    headers: &HeaderMap,
    body: impl RequestBody,
    bodies: &Budget,
    max_bytes: usize,
) -> Result<(Bytes, Option<Reservation>), ApiError> {
    if !headers.get_all(header::CONTENT_ENCODING).iter().all(is_plain) {
        return Err(ApiError::compressed());
    }
    let declared = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok());
    let declared = declared.and_then(|value| value.parse::<usize>().ok()).unwrap_or(0);
    if declared > max_bytes {
        // Refused before the client sends the body. With `Expect: 100-continue`, the client never sends it.
        return Err(ApiError::too_large());
    }
    let timeout = timeout * u32::try_from(declared.div_ceil(MAX_BODY_BYTES).max(1)).expect("a few");
    let collecting = tokio::time::timeout(timeout, collect(body, bodies, max_bytes));
    collecting.await.unwrap_or_else(|_| Err(ApiError::slow_body()))
}

async fn collect(
    mut body: impl RequestBody,
    bodies: &Budget,
    max_bytes: usize,
) -> Result<(Bytes, Option<Reservation>), ApiError> {
    let mut arrived = ArrivingBody::default();
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|error| ApiError::invalid(format!("the request body ended early: {}", error.into())))?;
        let Ok(data) = frame.into_data() else { continue };
        if arrived.bytes() + data.len() > max_bytes {
            return Err(ApiError::too_large());
        }
        arrived.push(data, bodies)?;
    }
    Ok(arrived.finish())
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use axum::body::Body;

    use super::*;

    async fn read(
        headers: &HeaderMap,
        body: Body,
        bodies: &Budget,
    ) -> Result<(Bytes, Option<Reservation>), ApiError> {
        super::read(headers, body, bodies, MAX_BODY_BYTES).await
    }
    use bellwether_node::config::Memory;

    fn room() -> Budget {
        Budget::new(Memory::FULL.body_bytes)
    }

    fn refusal(read: Result<(Bytes, Option<Reservation>), ApiError>) -> StatusCode {
        match read {
            Ok((body, _)) => panic!("{} bytes were taken", body.len()),
            Err(error) => error.status(),
        }
    }

    #[tokio::test]
    async fn unfinished_bodies_share_one_budget() {
        let (none, bodies) = (HeaderMap::new(), Budget::new(MAX_BODY_BYTES));
        let half = || Bytes::from(vec![b'1'; MAX_BODY_BYTES / 2]);
        let parts = || futures::stream::iter([Ok::<_, std::io::Error>(half()), Ok(half())]);
        let first = read(&none, Body::from_stream(parts()), &bodies).await;
        assert_eq!(
            refusal(read(&none, Body::from_stream(parts()), &bodies).await),
            StatusCode::TOO_MANY_REQUESTS
        );
        assert_eq!(read(&none, Body::from("1"), &bodies).await.expect("small ones pass").0, "1");
        assert_eq!(first.expect("fits").0.len(), MAX_BODY_BYTES);
        assert!(read(&none, Body::from_stream(parts()), &bodies).await.is_ok(), "given back");
    }

    #[tokio::test]
    async fn size_and_time_are_bounded() {
        let none = HeaderMap::new();
        let exact = Body::from(vec![b'1'; MAX_BODY_BYTES]);
        assert_eq!(read(&none, exact, &room()).await.expect("at the limit").0.len(), MAX_BODY_BYTES);
        let large = Body::from(vec![b'1'; MAX_BODY_BYTES + 1]);
        assert_eq!(refusal(read(&none, large, &room()).await), StatusCode::PAYLOAD_TOO_LARGE);
        let silent = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        let late = read_within(Duration::from_millis(1), &none, silent, &room(), MAX_BODY_BYTES).await;
        assert_eq!(refusal(late), StatusCode::REQUEST_TIMEOUT);
    }

    #[tokio::test]
    async fn only_plain_bodies_are_read() {
        let coded =
            |coding| HeaderMap::from_iter([(header::CONTENT_ENCODING, HeaderValue::from_static(coding))]);
        for plain in ["Identity", "utf-8", "UTF8", "", "identity, us-ascii"] {
            assert!(read(&coded(plain), Body::from("1"), &room()).await.is_ok(), "{plain}");
        }
        for coding in ["gzip", "utf-8, gzip", "base64"] {
            let compressed = read(&coded(coding), Body::from("1"), &room()).await;
            assert_eq!(refusal(compressed), StatusCode::UNSUPPORTED_MEDIA_TYPE, "{coding}");
        }
    }

    #[tokio::test]
    async fn a_declared_length_is_refused_unread() {
        let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, (MAX_BODY_BYTES + 1).into())]);
        let unread = Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>());
        assert_eq!(refusal(read(&headers, unread, &room()).await), StatusCode::PAYLOAD_TOO_LARGE);
    }
}
