//! `/metrics`: counters ([`bellwether_base::metrics`]), and gauges that are read at the moment of the scrape.

use std::fmt;

use axum::body::Body;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::Mutex;

use super::{scrape_facts, scrape_text};
use crate::reply;
use crate::reply::error::{ApiError, ApiResult};
use crate::request::media;
use bellwether_base::metrics::as_gauge;
use bellwether_base::metrics::scrape::{family, gauge, metric};
use bellwether_base::types::Role;
use bellwether_node::session::ops::StoreStats;
use bellwether_node::{MemberStatus, Session, Status};

const OPENMETRICS: HeaderValue =
    HeaderValue::from_static("application/openmetrics-text; version=1.0.0; charset=utf-8");
const PROMETHEUS: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");

pub(crate) struct Scrape(Mutex<Registry>);

impl Scrape {
    pub(crate) fn new(session: Session, mut registry: Registry) -> Self {
        session.metrics().register(&mut registry);
        registry.register_collector(Box::new(NodeCollector(session)));
        Self(Mutex::new(registry))
    }

    /// `headers` are those of the request.
    pub(crate) async fn get(&self, session: &Session, headers: &HeaderMap) -> ApiResult {
        session.require_metrics()?;

        // A scrape costs as much as dozens of reads, and has no limit. So scrapes take turns, and the thread serves
        // other requests between them: behind a burst, a liveness probe would time out.
        let registry = self.0.lock().await;
        tokio::task::yield_now().await;

        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry)
            .map_err(|_| ApiError::unexpected("the metrics could not be written"))?;
        Ok(page(text, headers))
    }
}

fn page(text: String, asked: &HeaderMap) -> Response<Body> {
    let wants = |media_type| media::quality(asked, media_type);
    let mut response = match wants("text/plain").max(wants("text/*")) > wants("application/openmetrics-text")
    {
        true => reply::bytes(StatusCode::OK, PROMETHEUS, scrape_text::from_open_metrics(&text).into()),
        false => reply::bytes(StatusCode::OK, OPENMETRICS, text.into()),
    };
    response.headers_mut().insert(header::VARY, HeaderValue::from_static("Accept"));
    response
}

/// Gauges of a node, read at the moment of the scrape.
struct NodeCollector(Session);

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCollector")
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let encoder = &mut encoder;
        encode(&self.0.status_as_replica(), &self.0.stats(), encoder)?;
        scrape_facts::encode(&self.0.measurements(), encoder)?;
        gauge(encoder, "bellwether_log_disk_bytes", "Bytes of the log on disk", self.0.log_disk_bytes())?;
        let lost = ConstCounter::new(self.0.lost_audit_records());
        metric(encoder, "bellwether_audit_records_lost", "Audit records that could not be written", lost)?;
        let dropped = ConstCounter::new(bellwether_base::env::log_queue::dropped_lines());
        metric(
            encoder,
            "bellwether_log_lines_dropped",
            "Log lines that standard error did not take",
            dropped,
        )?;
        let Some(free) = self.0.free_disk_bytes() else { return Ok(()) };
        gauge(encoder, "bellwether_disk_free_bytes", "Free bytes on the disk", free)
    }
}

fn encode(status: &Status, stats: &StoreStats, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut plain = |name, help, value| gauge(encoder, &format!("bellwether_{name}"), help, value);
    plain("is_leader", "1 when this node leads, backed by a quorum", (status.role == Role::Leader).into())?;
    plain("has_leader", "1 when this node knows a leader", status.leader.is_some().into())?;
    plain("ready", "1 when this node is ready to serve", status.not_ready.is_none().into())?;
    plain("state_mismatch", "1 in alarm: the data differs from the other nodes", status.in_alarm.into())?;
    plain("term", "The current term", status.term)?;
    plain("log_last_index", "The last entry in the log", status.last_log.unwrap_or(0))?;
    plain("log_committed_index", "The last committed entry", status.committed.unwrap_or(0))?;
    plain("log_applied_index", "The last applied entry", status.applied.unwrap_or(0))?;
    plain("store_revision", "The store's revision", stats.revision)?;
    plain("store_compacted_revision", "The revision up to which history is compacted", stats.compacted)?;
    plain("store_keys", "Keys", stats.keys)?;
    plain("store_tail_rows", "Applied rows not yet in the database", stats.tail_rows)?;
    plain("store_tail_bytes", "Bytes of applied rows not yet in the database", stats.tail_bytes)?;
    plain("store_disk_bytes", "Bytes of the database on disk", stats.disk_bytes)?;
    roles(status, encoder)?;
    lags(status, encoder)?;
    network(status, encoder)
}

/// The measured round trips, the timeout that follows from them, and the snapshots under way.
fn network(status: &Status, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let help = "The silence after which a leader is given up";
    let timeout = ConstGauge::new(status.election_timeout.as_secs_f64());
    metric(encoder, "bellwether_election_timeout_seconds", help, timeout)?;

    let mut by_member = |name: &str, help: &str, value: fn(&MemberStatus) -> Option<f64>| {
        let series = status
            .members
            .iter()
            .filter_map(|member| Some(([("member", member.name.as_str())], ConstGauge::new(value(member)?))));
        family(encoder, name, help, series)
    };
    by_member("bellwether_round_trip_seconds", "The measured round trip to that member", |member| {
        Some(member.round_trip?.as_secs_f64())
    })?;
    by_member(
        "bellwether_snapshot_bytes",
        "Bytes of the current snapshot that have reached that member",
        |member| Some(member.snapshot?.bytes as f64),
    )?;
    by_member("bellwether_snapshot_expected_bytes", "The estimated size of that snapshot", |member| {
        Some(member.snapshot?.expected_bytes? as f64)
    })
}

/// One series for each role, with 1 for the role that this node plays.
fn roles(status: &Status, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let all = [Role::Leader, Role::Follower, Role::Candidate];
    let series = all.map(|role| ([("role", role.as_str())], as_gauge((role == status.role).into())));
    family(encoder, "bellwether_role", "1 for the role this node plays", series)
}

/// The number of entries that each member lacks. Only the leader knows these numbers.
fn lags(status: &Status, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let last = status.last_log.unwrap_or(0);
    let others = status.members.iter().filter(|member| Some(member.id) != status.member);
    let lags = others.filter(|_| status.role == Role::Leader).map(|member| {
        // If no entry has matched yet, the member lacks all of them, including entry 0.
        let lag = member.matched.map_or(last + 1, |matched| last.saturating_sub(matched));
        ([("peer", member.name.as_str())], as_gauge(lag))
    });
    let help = "Entries not yet known to be on that member's disk";
    family(encoder, "bellwether_follower_lag_entries", help, lags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::observe::status::tests::example;

    #[derive(Debug)]
    struct Fixed(Status);

    impl Collector for Fixed {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
            encode(&self.0, &StoreStats::default(), &mut encoder)
        }
    }

    fn scrape(status: Status) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(Fixed(status)));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("written");
        text
    }

    #[test]
    fn the_leader_shows_each_followers_lag() {
        let text = scrape(example());
        for line in [
            "bellwether_is_leader 1",
            "bellwether_term 3",
            "bellwether_round_trip_seconds{member=\"node-2\"} 0.04",
            "bellwether_role{role=\"leader\"} 1",
            "bellwether_role{role=\"follower\"} 0",
            "bellwether_follower_lag_entries{peer=\"node-2\"} 3",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} is missing in:\n{text}");
        }
        assert!(!text.contains("peer=\"node-1\""));
        assert!(!scrape(Status { role: Role::Follower, ..example() }).contains("peer="));
    }

    #[test]
    fn all_counters_can_be_scraped() {
        let metrics = bellwether_base::metrics::Metrics::default();
        metrics.refuse("inflight");
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).expect("written");
        assert!(text.contains("bellwether_refused_total{reason=\"inflight\"} 1"), "{text}");
    }
}
