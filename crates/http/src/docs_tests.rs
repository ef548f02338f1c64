//! Checks that `docs/reference/http-api.md` names every parameter, error and limit in the code, and that the
//! metrics exist that the pages for operators name.

use axum::body;

use crate::handlers::locks;
use crate::handlers::observe::scrape;
use crate::reply::value;
use crate::request::body::BODY_TIMEOUT;
use crate::routes::HTTP;
use crate::routes::params::{MAX_ROWS, MAX_STATUS_KEYS, MAX_TIMEOUT_MS, MAX_WAIT_MS};
use bellwether_api::limits::Limits;
use bellwether_api::limits::{
    MAX_BODY_BYTES, MAX_KEY_BYTES, MAX_RELEASE_BYTES, MAX_RELEASE_KEYS, MAX_TXN_OPS, MAX_VALUE_BYTES,
};
use bellwether_api::long_reads;
use bellwether_base::metrics::RequestLabels;
use bellwether_node::Caller;
use bellwether_node::config::Memory;
use bellwether_node::testing::leading_node;

const PAGE: &str = include_str!("../../../docs/reference/http-api.md");

/// Fails unless a line of the page contains all these words.
fn says(words: &[&str]) {
    assert!(PAGE.lines().any(|line| words.iter().all(|word| line.contains(word))), "no line says {words:?}");
}

/// Formats a number as the page does: 1,048,576.
fn grouped(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// The lines that can describe a route: the sections that name it, without the table rows of other routes, and the
/// tables of common parameters.
fn about(route: &str) -> String {
    let stem = route.split('{').next().expect("a path");
    let sections = PAGE.split("\n## ").filter(|section| section.contains(stem));
    let own = sections.flat_map(str::lines).filter(|line| !line.starts_with('|') || line.contains(stem));
    let common = PAGE.split("\n\n").filter(|block| block.starts_with("| parameter |"));
    own.chain(common).collect()
}

fn names(text: &str, parameter: &str) -> bool {
    ["`{}`", "`{}=", "?{}=", "&{}="].iter().any(|form| text.contains(&form.replace("{}", parameter)))
}

#[test]
fn every_parameter() {
    let missing = HTTP.iter().flat_map(|spec| {
        let text = about(spec.path);
        spec.query.iter().filter(move |param| !names(&text, param.name)).map(|param| (spec.path, param.name))
    });
    assert_eq!(Vec::from_iter(missing), [], "the page does not describe these parameters with their routes");
}

#[test]
fn a_parameter_of_a_neighbouring_route_does_not_count() {
    assert!(names(&about("/v1/keys"), "keys_only") && !names(&about("/v1/usage"), "keys_only"));
}

/// The messages of all errors. They follow the error's code, as in `"not-found", "Not found"`, or are written as
/// JSON.
fn errors() -> Vec<String> {
    let of_api = include_str!("reply/error.rs").lines();
    let of_api = of_api.filter(|line| line.contains("new(") || line.contains("unavailable("));
    let of_api = of_api.filter_map(|line| Some(line.split_once("\", \"")?.1));
    let of_server = [
        include_str!("../../server/src/transport/connection.rs"),
        include_str!("../../server/src/transport/preface.rs"),
    ];
    let of_server = of_server.concat().replace('\\', "");
    let texts = of_api.chain(of_server.split("\"error\":\"").skip(1));
    texts.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}

#[test]
fn every_error() {
    let errors = errors();
    assert!(errors.len() > 25, "the sources write errors in another way: {errors:?}");
    errors.iter().for_each(|error| says(&["| ", &format!("`{error}`")]));
}

#[tokio::test(start_paused = true)]
async fn every_metric_that_is_named() {
    let node = leading_node().await;
    let session = node.session(Caller::Anybody);
    // A metric with labels is shown once it has a value.
    session.metrics().refuse("inflight");
    session.metrics().count_state_check("agrees");
    let put = RequestLabels { method: "PUT", route: "/key/{key}", status: "2xx" };
    session.metrics().request_seconds.get_or_create(&put).observe(0.001);
    session.metrics().note_certificate("node.crt", 1);
    let reply = scrape::Scrape::new(session.clone(), Default::default())
        .get(&session, &http::HeaderMap::new())
        .await
        .expect("the metrics");
    let shown = body::to_bytes(reply.into_body(), usize::MAX).await.expect("the whole page");
    let shown = String::from_utf8(shown.into()).expect("text");
    let pages = [
        include_str!("../../../docs/guides/operations.md"),
        include_str!("../../../docs/guides/security.md"),
        include_str!("../../../docs/reference/monitoring.md"),
    ];
    let pages = pages.concat();
    let words = pages.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("bellwether_")).collect();
    assert!(names.len() > 9, "{names:?}");
    for name in names {
        // The disk of this test does not say how much room it has.
        let is_there = name == "bellwether_disk_free_bytes"
            || shown.contains(&format!("# TYPE {} ", name.trim_end_matches("_total")));
        assert!(is_there, "{name} is missing in:\n{shown}");
    }
}

#[test]
fn every_limit() {
    let limits = Limits::default();
    let seconds = |time: std::time::Duration| format!("{} s", time.as_secs());
    says(&["bytes of UTF-8", &MAX_KEY_BYTES.to_string()]);
    says(&["request body", &grouped(MAX_VALUE_BYTES), &grouped(MAX_BODY_BYTES)]);
    says(&["levels deep", &value::MAX_JSON_DEPTH.to_string()]);
    says(&["keysTruncated", &MAX_STATUS_KEYS.to_string()]);
    says(&["`limit` (1 to", &MAX_ROWS.to_string()]);
    says(&["`timeout=`", &format!("{} s", MAX_TIMEOUT_MS / 1000)]);
    says(&["`wait", &format!("{} minutes", MAX_WAIT_MS / 60_000)]);
    says(&["A name has", &locks::MAX_NAME_BYTES.to_string()]);
    says(&["conditions and", &MAX_RELEASE_KEYS.to_string(), &MAX_TXN_OPS.to_string()]);
    says(&["A folder may have", &grouped(MAX_RELEASE_KEYS), &format!("{} MiB", MAX_RELEASE_BYTES >> 20)]);
    says(&["A body must arrive", &seconds(BODY_TIMEOUT)]);
    says(&["| first byte", &seconds(limits.first_byte_timeout)]);
    says(&["| request head, from", &seconds(limits.header_read_timeout)]);
    says(&["| request body", &seconds(BODY_TIMEOUT)]);
    says(&["| whole request", &seconds(limits.max_request_duration)]);
    says(&["| connection without", &seconds(limits.idle_timeout)]);
    says(&["| stopping", &seconds(limits.drain_timeout)]);
    says(&["strike up to", &seconds(limits.check_interval())]);
    says(&[
        "| request head |",
        &format!("{} KiB", limits.max_header_bytes / 1024),
        &limits.max_headers.to_string(),
    ]);
    says(&["| connection without", &seconds(limits.idle_timeout_when_full)]);
    let mebibytes = |bytes: usize| format!("{} MiB", bytes / (1024 * 1024));
    let free = format!("{} KiB", bellwether_node::SMALL_BYTES / 1024);
    says(&["| bytes of all bodies", &mebibytes(Memory::FULL.body_bytes), &free]);
    says(&["| bytes of all replies", &mebibytes(Memory::FULL.reply_bytes), &free]);
    let long = format!("{} KiB", long_reads::LONG_BYTES / 1024);
    says(&["| long requests that wait", &long_reads::MAX_WAITING.to_string(), &long]);
    says(&["on one HTTP/2 connection", &grouped(limits.max_streams as usize)]);
    says(&["`BELLWETHER_MAX_CONNECTIONS`", &limits.reserved_connections.to_string()]);
}
