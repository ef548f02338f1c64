//! Sends arbitrary requests through the router of a leading node, all within this process.

use axum::body::Body;
use http::{HeaderName, HeaderValue, Method, Request, Uri};
use http_body_util::BodyExt;

use crate::Api;
use crate::at::At;
use crate::request::conditions;
use crate::request::query::Query;
use crate::routes::HTTP;
use bellwether_fuzz::{explore, text_of};
use bellwether_node::testing::leading_node;

const METHODS: [&str; 8] = ["GET", "PUT", "DELETE", "HEAD", "POST", "OPTIONS", "PATCH", "BREW"];
const PATHS: &[&str] = &[
    "/key/",
    "/key/a",
    "/key/",
    "/status",
    "/v1/keys",
    "/v1/changes",
    "/v1/compact",
    "/v1/txn",
    "/v1/leases",
    "/v1/leases/",
    "/v1/locks/",
    "/v1/elections/",
    "/v1/state-hash",
    "/v1/revision",
    "/v1/revert",
    "/v1/history/",
    "/v1/increment/",
    "/livez",
    "/readyz",
    "/metrics",
    "/v1/lab/network",
    "/v1/lab/network/node-2",
    "%2F",
    "%00",
    "%ff",
    "%",
    "%c3%a9",
    "..",
    "/",
    "a",
    "b",
    "+",
];
const QUERIES: &[&str] = &[
    "ack=",
    "leader",
    "quorum",
    "all",
    "&",
    "&",
    "&",
    "=",
    "timeout=",
    "1",
    "0",
    "ms",
    "s",
    "60s",
    "consistency=",
    "linearizable",
    "stale",
    "local",
    "min_revision=",
    "revision=",
    "since=",
    "limit=",
    "lease=",
    "ttl=",
    "wait=",
    "key=",
    "at=",
    "by=",
    "cursor=",
    "YQ.1.",
    "10000",
    "18446744073709551615",
    "-1",
    "prefix=",
    "start=",
    "end=",
    "keys_only",
    "forward",
    "redirect=",
    "true",
    "%00",
    "%",
    "%zz",
    "a",
    "b",
];
const VALUES: &[&str] =
    &["\"", "1", "2", "*", ",", "W/", " ", "application/json", "application/octet-stream", "q=0", ";"];
const HEADERS: [&str; 6] =
    ["if-match", "if-none-match", "content-type", "accept", "content-length", "x-other"];
const BODIES: &[&str] =
    &["\"", "{", "}", "[", "]", ":", ",", "1", "e400", "null", "\\u", "00e9", "a", " ", "-"];
/// All statuses in docs/reference/http-api.md but 500, which none of these requests may cause.
const STATUSES: [u16; 16] = [200, 304, 307, 400, 404, 405, 408, 409, 410, 412, 413, 414, 429, 503, 504, 501];

/// Splits the input into the pieces of one request. The byte before each piece gives its length.
fn request(input: &[u8]) -> Option<Request<Body>> {
    let mut rest = input;
    let mut next = || {
        let (length, bytes) = rest.split_first()?;
        let (piece, after) = bytes.split_at(usize::from(*length % 16).min(bytes.len()));
        rest = after;
        Some(piece)
    };
    let (method, path, query) = (next()?, next()?, next()?);
    let method = METHODS[usize::from(method.first().copied().unwrap_or_default()) % METHODS.len()];
    let target = match query {
        [] => text_of(PATHS, path),
        query => format!("{}?{}", text_of(PATHS, path), text_of(QUERIES, query)),
    };
    let uri = Uri::try_from(target).ok()?;
    let mut request = Request::builder().method(Method::from_bytes(method.as_bytes()).ok()?).uri(uri);
    for name in HEADERS {
        let value = text_of(VALUES, next().unwrap_or_default());
        if !value.is_empty() {
            request = request.header(HeaderName::from_static(name), HeaderValue::try_from(value).ok()?);
        }
    }
    let body = text_of(BODIES, next().unwrap_or_default());
    request.body(Body::from(body)).ok()
}

#[test]
fn http_requests_of_random_pieces_are_answered() {
    // The clock is paused and jumps ahead when all tasks wait, so waits of a request take no time.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime = runtime.expect("a runtime");
    let app = runtime.block_on(async { Api::of(&leading_node().await) });
    explore(128, |input| {
        let Some(request) = request(input) else { return };
        let description = format!("{request:?}");
        runtime.block_on(async {
            let reply = app.clone().dispatch(request).await;
            let (status, is_json) = (reply.status(), is_json(reply.headers()));
            assert!(STATUSES.contains(&status.as_u16()), "{status} for {description}");
            let body = reply.into_body().collect().await.expect("a whole body").to_bytes();
            if is_json && !body.is_empty() {
                serde_json::from_slice::<serde_json::Value>(&body)
                    .unwrap_or_else(|why| panic!("{why}: {body:?}"));
            }
        });
    });
}

fn is_json(headers: &http::HeaderMap) -> bool {
    headers.get("content-type").is_some_and(|kind| kind.to_str().is_ok_and(|kind| kind.contains("json")))
}

/// Each input selects up to this many pieces, so most strings have hundreds of characters.
const LONG_PIECES: usize = 64;

#[test]
fn queries_of_random_pieces_are_parsed_or_refused() {
    explore(LONG_PIECES, |input| {
        let text = text_of(QUERIES, input);
        for spec in HTTP {
            drop(Query::parse(Some(&text), spec.query));
            // A whole query is seldom valid, so each parameter also gets the string as its value.
            for param in spec.query {
                drop(Query::parse(Some(&format!("{}={}", param.name, text.replace('&', ""))), spec.query));
            }
        }
    });
}

const TIMES: &[&str] = &[
    "18446744073709551615s",
    "18446744073709551614s",
    "18446744073709551615",
    "9223372036854775807",
    "584554051223y",
    "1000ms",
    "1000000000ns",
    "0.5s",
    "1.999999999h",
    "1s",
    "1",
    "0",
    " ",
    " ago",
    "an ",
    "M",
    "µs",
    "@",
    "-",
    "+",
    "2026-01-31",
    "9999-12-31",
    "0000-01-01",
    "+262142-12-31",
    "yesterday",
    "T",
    "23:59",
    ":60",
    ".999999999",
    "Z",
    "+23:59",
    "-23:59",
    "İ",
];

#[test]
fn times_of_random_pieces_are_read_back_or_refused() {
    let now = "2026-01-31T23:00:00Z".parse().expect("a time");
    let zone = chrono::FixedOffset::east_opt(-86_399);
    explore(LONG_PIECES, |input| {
        // A whole string is seldom valid, but its short parts often are.
        for pieces in (1..=4).flat_map(|count| input.windows(count)).chain([input]) {
            let text = text_of(TIMES, pieces);
            if let Ok(At::Ago(ago)) = At::parse(&text, now, zone.as_ref()) {
                let sent = At::Ago(ago).to_string();
                assert_eq!(
                    At::parse(&sent, now, zone.as_ref()),
                    Ok(At::Ago(ago)),
                    "{text} is sent as {sent}"
                );
            }
        }
    });
}

#[test]
fn conditions_of_random_pieces_are_read_or_refused() {
    let pieces =
        [VALUES, &["18446744073709551615", "18446744073709551616", "\"7\"", "-gzip", "\\", "é"]].concat();
    explore(LONG_PIECES, |input| {
        for pieces_of_line in (1..=3).flat_map(|count| input.windows(count)).chain([input]) {
            let text = text_of(&pieces, pieces_of_line);
            let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) else { continue };
            for name in [http::header::IF_MATCH, http::header::IF_NONE_MATCH] {
                let headers = http::HeaderMap::from_iter([(name, value.clone())]);
                assert!(!matches!(conditions::precondition(&headers), Ok(None)), "{text:?} is ignored");
                let matches = conditions::is_unmodified(&headers, 7, None).unwrap_or(false);
                assert!(!matches || text.contains(['7', '*']), "{text:?} is no tag of revision 7");
            }
        }
    });
}
