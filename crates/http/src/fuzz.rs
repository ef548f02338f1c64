//! Sends series of arbitrary requests through the router of a leading node, all within this process. The requests come
//! from the route table, so a new route or parameter needs no change here.

use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;

use crate::Api;
use crate::at::At;
use crate::request::conditions;
use crate::request::query::Query;
use crate::routes::params::{Param, ParamType};
use crate::routes::{HTTP, LAB_PREFIX, RouteSpec};
use bellwether_api::policy::AccessLevel;
use bellwether_fuzz::{Choices, Successes, explore, text_of};
use bellwether_node::testing::leading_node;

const METHODS: [&str; 8] = ["GET", "PUT", "DELETE", "HEAD", "POST", "OPTIONS", "PATCH", "BREW"];
const NAMES: &[&str] = &["%2F", "%00", "%ff", "%", "%c3%a9", "..", "/", "a", "b", "+"];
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
/// The time for which the body of a stream is read. The clock is paused, so it costs little.
const LISTENING_TIME: Duration = Duration::from_millis(300);

/// A value that the parameter's type accepts. There are few, so that a request often names what an earlier one has made.
fn value_of(param: &Param, lease: &str, choices: &mut Choices<'_>) -> String {
    match param.takes {
        ParamType::Text => choices.pick(&["a", "b", "", "1"]).to_owned(),
        ParamType::Flag => choices.pick(&["true", "false"]).to_owned(),
        ParamType::Number(least, most) => choices.pick(&[least, least + 1, least + 2, most]).to_string(),
        ParamType::Integer => choices.pick(&[1, -1, i64::MAX, i64::MIN]).to_string(),
        // A long wait would take long even on a paused clock, because the node's timers tick.
        ParamType::Time(..) => choices.pick(&["1ms", "100ms", "1s"]).to_owned(),
        ParamType::TimeToLive | ParamType::TimeToLiveOrKeep => choices.pick(&["2s", "1h", "keep"]).to_owned(),
        ParamType::Lease => lease.to_owned(),
        ParamType::OneOf(words) => choices.pick(words).to_owned(),
    }
}

/// The route's example with some further parameters, and now and then an arbitrary part.
fn request(spec: &RouteSpec, lease: &str, choices: &mut Choices<'_>) -> Option<Request<Body>> {
    let (query, body) = spec.route.schema().example;
    let name = match (spec.parameter(), choices.arbitrary()) {
        (_, Some(script)) => text_of(NAMES, script),
        (Some("lease"), None) => lease.to_owned(),
        (Some(_), None) => choices.pick(&["a", "b"]).to_owned(),
        (None, None) => String::new(),
    };

    let mut pairs = Vec::new();
    for param in spec.query {
        let is_it = |pair: &&str| pair.split('=').next() == Some(param.name);
        match query.split(['?', '&']).find(is_it) {
            Some(pair) if param.takes != ParamType::Lease && !choices.one_in(4) => {
                pairs.push(pair.to_owned())
            }
            None if !choices.one_in(4) => {}
            _ => pairs.push(format!("{}={}", param.name, value_of(param, lease, choices))),
        }
    }
    pairs.extend(choices.arbitrary().map(|script| text_of(QUERIES, script)));

    let method = if choices.arbitrary().is_some() { choices.pick(&METHODS) } else { spec.method.as_str() };
    let mut request =
        Request::builder().method(method).uri(format!("{}{name}?{}", spec.prefix(), pairs.join("&")));
    if let Some(script) = choices.arbitrary() {
        request = request.header(choices.pick(&HEADERS), text_of(VALUES, script));
    }
    let body = choices.arbitrary().map_or_else(|| body.to_owned(), |script| text_of(BODIES, script));
    request.body(Body::from(body)).ok()
}

/// Returns the status, and the body if that is JSON.
async fn send(api: &Api, request: Request<Body>) -> (StatusCode, Option<serde_json::Value>) {
    let description = format!("{request:?}");
    let reply = api.clone().dispatch(request).await;
    let (status, is_json) = (reply.status(), is_json(reply.headers()));
    assert!(STATUSES.contains(&status.as_u16()), "{status} for {description}");

    let body = tokio::time::timeout(LISTENING_TIME, reply.into_body().collect()).await;
    assert!(body.is_ok() || !is_json, "the reply to {description} does not end");
    let body = body.map(|body| body.expect("a whole body").to_bytes()).unwrap_or_default();
    let parse = || serde_json::from_slice(&body).unwrap_or_else(|why| panic!("{why}: {body:?}"));
    (status, (is_json && !body.is_empty()).then(parse))
}

/// Gives a new node the key `a`, and the lock and the election `a`. Returns the lease of those.
async fn prepare(api: &Api) -> String {
    let ask = async |method: Method, target: &str, body: &'static str| {
        let request = Request::builder().method(method).uri(target).body(Body::from(body));
        let (status, json) = send(api, request.expect("a request")).await;
        assert_eq!(status, 200, "{target}: {json:?}");
        json.expect("JSON")
    };
    ask(Method::PUT, "/key/a", "1").await;
    let lease = ask(Method::POST, "/v1/locks/a", "").await["lease"].as_str().expect("a lease").to_owned();
    ask(Method::POST, &format!("/v1/elections/a?lease={lease}"), "1").await;
    lease
}

#[test]
fn http_requests_of_random_pieces_are_answered() {
    // The lab's writes break the node on purpose.
    let routes = HTTP.iter().filter(|spec| spec.method.is_safe() || !spec.path.starts_with(LAB_PREFIX));
    let routes: Vec<_> = routes.map(|spec| (format!("{} {}", spec.method, spec.path), spec)).collect();

    let successes = Successes::default();
    explore(256, |input| {
        // Each input gets its own node, so that a finding can be repeated alone.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let api = Api::of(&leading_node().await);
            let lease = prepare(&api).await;
            let choices = &mut Choices::new(input);
            while !choices.is_empty() {
                let (route, spec) = choices.pick(&routes);
                let Some(request) = request(spec, &lease, choices) else { continue };
                successes.count(&route, send(&api, request).await.0 == 200);
            }
        });
    });

    // The other routes need more members, authentication or a file's name.
    let for_data =
        routes.iter().filter(|(_, spec)| matches!(spec.terms.right, AccessLevel::Read | AccessLevel::Write));
    let for_data = for_data.filter(|(_, spec)| !spec.path.starts_with(LAB_PREFIX));
    successes.require(for_data.map(|(route, _)| route.as_str()));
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
    let zone = Some(jiff::tz::offset(-25).to_time_zone());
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
