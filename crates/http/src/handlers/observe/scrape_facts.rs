//! The gauges of `/metrics` that come from the same facts as the findings of `bellwether doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use bellwether_base::metrics::as_gauge;
use bellwether_base::metrics::scrape::family;
use bellwether_doctor::{Facts, local_findings};

/// A gauge has no series while its value is unknown.
pub(crate) fn encode(facts: &Facts, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let stalled = Some(facts.fsync_stalled_ms as f64 / 1000.0);
    let (backup, limit) = (facts.backup_age_seconds, facts.memory_limit_bytes);
    for (name, help, value) in [
        ("bellwether_lacks_room", "1 when the disk or the quota is full", Some(facts.lacks_room.into())),
        (
            "bellwether_log_stalled_seconds",
            "How long the disk has left a write of the log unfinished",
            stalled,
        ),
        (
            "bellwether_backup_age_seconds",
            "The time since this node last sent a backup",
            backup.map(|s| s as f64),
        ),
        (
            "bellwether_backup_lag_seconds",
            "The age of the newest state that a continuous backup has stored from this node",
            facts.backup_lag_seconds.map(|s| s as f64),
        ),
        ("bellwether_memory_limit_bytes", "The limit of the container or service", limit.map(|b| b as f64)),
    ] {
        let gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        value.map_or(Ok(()), |value| ConstGauge::new(value).encode(gauge))?;
    }

    let seconds = |ms: f64| ConstGauge::new(ms / 1000.0);
    let delays = [("core", facts.core_delay_ms), ("serving", facts.serving_delay_ms)];
    let delays = delays.map(|(thread, ms)| ([("thread", thread)], seconds(ms)));
    let help = "The recent wait of a task for its thread";
    family(encoder, "bellwether_scheduling_delay_seconds", help, delays)?;

    let members = facts.members.iter().map(|member| ([("member", member.node_id.as_str())], member));
    let times =
        members.clone().filter_map(|(labels, member)| Some((labels, seconds(member.replication?.ms))));
    let help = "The recent time until that member acknowledged entries";
    family(encoder, "bellwether_replication_seconds", help, times)?;

    let lags = members.map(|(labels, member)| (labels, seconds(member.lag_ms as f64)));
    let help = "On the leader: the age of the oldest entry that the member lacks, up to about 10 s";
    family(encoder, "bellwether_follower_lag_seconds", help, lags)?;
    conflict(facts, encoder)?;
    verdict(facts, encoder)
}

/// One series for each side, so that an alert can show them. Two clusters may have nodes of the same names.
fn conflict(facts: &Facts, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let sides = facts.conflict.iter().filter(|it| !it.is_between_neighbours()).flat_map(|it| &it.sides);
    let sides: BTreeMap<String, _> = sides.map(|side| (side.names(), side)).collect();

    let keys = sides.iter().map(|(nodes, side)| ([("nodes", nodes.as_str())], as_gauge(side.keys)));
    family(
        encoder,
        "bellwether_conflict_keys",
        "While the nodes have different histories: the keys of each",
        keys,
    )?;

    let times = sides.iter().filter_map(|(nodes, side)| {
        Some(([("nodes", nodes.as_str())], ConstGauge::new(side.newest_write_ms? as f64 / 1000.0)))
    });
    let help = "While the nodes have different histories: the time of the newest write in each";
    family(encoder, "bellwether_conflict_newest_write_timestamp_seconds", help, times)
}

/// Two members may have one name, and two findings one cause, but each series may appear only once.
fn verdict(facts: &Facts, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut answers = BTreeMap::new();
    facts
        .members
        .iter()
        .for_each(|member| *answers.entry(member.node_id.as_str()).or_insert(false) |= !member.silent);
    let answers = answers.into_iter().map(|(name, is_up)| ([("member", name)], as_gauge(is_up.into())));
    family(encoder, "bellwether_member_up", "1 when that member answers this node", answers)?;

    let findings = local_findings(facts.clone());
    let kinds: BTreeSet<_> =
        findings.iter().map(|finding| (name_of(finding.cause), name_of(finding.severity))).collect();
    let kinds = kinds
        .iter()
        .map(|(cause, severity)| ([("cause", &cause[..]), ("severity", &severity[..])], as_gauge(1)));
    family(
        encoder,
        "bellwether_finding",
        "1 for each finding of `bellwether doctor` that this node can make alone",
        kinds,
    )
}

/// The name of a variant in JSON.
fn name_of(variant: impl serde::Serialize) -> String {
    serde_json::json!(variant).as_str().expect("causes and severities are plain names").to_owned()
}
