//! Metrics under the names that etcd and Prometheus use, read at the moment of the scrape.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use bellwether_base::env::process::{self, ProcessUsage};
use bellwether_base::metrics::as_gauge;
use bellwether_base::metrics::scrape::{family, gauge, metric};
use bellwether_base::types::Role;
use bellwether_etcd_api::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use bellwether_node::Session;

pub(crate) struct EtcdCollector(pub Session);

impl fmt::Debug for EtcdCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EtcdCollector")
    }
}

impl Collector for EtcdCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.server(&mut encoder)?;
        self.cluster(&mut encoder)?;
        self.store(&mut encoder)?;
        process::usage().map_or(Ok(()), |usage| encode_process(usage, &mut encoder))
    }
}

impl EtcdCollector {
    fn server(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.0.status();
        let learns = status.member.is_some() && !self.0.votes();
        for (name, help, value) in [
            ("has_leader", "1 when this node knows a leader", u64::from(status.leader.is_some())),
            ("is_leader", "1 when this node leads", u64::from(status.role == Role::Leader)),
            ("is_learner", "1 when this node does not vote yet", u64::from(learns)),
        ] {
            gauge(encoder, &format!("etcd_server_{name}"), help, value)?;
        }
        for (name, help, value) in [
            ("proposals_committed", "The last committed log entry", status.committed),
            ("proposals_applied", "The last applied log entry", status.applied),
        ] {
            metric(encoder, &format!("etcd_server_{name}"), help, ConstCounter::new(value.unwrap_or(0)))?;
        }
        Ok(())
    }

    fn cluster(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.0.status();
        let me = status.member.map_or_else(String::new, |member| member.to_string());
        let about = "The version of etcd whose API this node has";
        series(encoder, "etcd_server_version", about, [[("server_version", ETCD_VERSION)]])?;
        series(encoder, "etcd_server_id", "This member's id", [[("server_id", me.as_str())]])?;
        let (about, version) =
            ("The cluster version of that etcd", ETCD_CLUSTER_VERSION.trim_end_matches(".0"));
        series(encoder, "etcd_cluster_version", about, [[("cluster_version", version)]])?;
        let members: Vec<_> = status.members.iter().map(|member| member.id.to_string()).collect();
        let members = members.iter().map(|id| [("Local", me.as_str()), ("Remote", id.as_str())]);
        series(encoder, "etcd_network_known_peers", "1 for each member", members)?;
        let alarms = self.0.alarms().into_iter();
        let alarms: Vec<_> = alarms.map(|alarm| (alarm.member.to_string(), alarm.kind.name())).collect();
        let alarms = alarms.iter().map(|(id, kind)| [("server_id", id.as_str()), ("alarm_type", *kind)]);
        series(encoder, "etcd_debugging_server_alarms", "1 for each alarm", alarms)
    }

    fn store(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (stats, quota) = (self.0.stats(), self.0.quota_bytes());
        for (name, help, value) in [
            ("etcd_server_quota_backend_bytes", "The maximum size of the store in bytes", quota),
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "Bytes of the database before compression",
                self.0.uncompressed_disk_bytes(),
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Bytes of keys and history in the database",
                stats.row_bytes,
            ),
            ("etcd_debugging_mvcc_keys_total", "Keys", stats.keys),
            ("etcd_debugging_mvcc_current_revision", "The store's revision", stats.revision),
            ("etcd_debugging_mvcc_compact_revision", "The last compacted revision", stats.compacted),
            ("etcd_debugging_auth_revision", "The revision of users and roles", self.0.users_revision()),
        ] {
            gauge(encoder, name, help, value)?;
        }
        Ok(())
    }
}

/// Encodes a metric that has one series with the value 1 for each of these sets of labels.
fn series<'a, const N: usize>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    all: impl IntoIterator<Item = [(&'static str, &'a str); N]>,
) -> fmt::Result {
    family(encoder, name, help, all.into_iter().map(|labels| (labels, as_gauge(1))))
}

fn encode_process(usage: ProcessUsage, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    metric(encoder, "process_cpu_seconds", "CPU time used", ConstCounter::new(usage.cpu_seconds))?;
    let help = "When the process started, since the Unix epoch";
    metric(encoder, "process_start_time_seconds", help, ConstGauge::new(usage.started_at))?;
    gauge(encoder, "process_resident_memory_bytes", "Resident memory", usage.resident_memory_bytes)?;
    gauge(encoder, "process_virtual_memory_bytes", "Virtual memory", usage.virtual_memory_bytes)?;
    let most = usage.max_open_files.unwrap_or(u64::MAX);
    for (used, limit) in [("process_open_fds", "process_max_fds"), ("os_fd_used", "os_fd_limit")] {
        gauge(encoder, used, "Open files", usage.open_files)?;
        gauge(encoder, limit, "Files that may be open", most)?;
    }
    Ok(())
}
