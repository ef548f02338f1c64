//! The facts from which `bellwether doctor`, the page and some metrics are made.
//!
//! Operators need them most when the cluster is broken, so nothing here waits for another member, for the core, or
//! for a write to the disk.

use std::collections::BTreeMap;
use std::path::{self, Path};
use std::time::Duration;

use bellwether_base::env::process;
use bellwether_base::error::Result;
use bellwether_base::types::Role;
use bellwether_doctor::{Certificate, Client, Facts, Member};
use bellwether_raft::view::{MemberView, View};
use bellwether_store::Access;

use super::{Busiest, Load, Session, Status};
use crate::config::{AuthToken, Config};
use crate::membership::changes::MemberStatus;

/// A follower that has not answered its leader for this time, and for two election timeouts, is silent. On a busy
/// machine, single heartbeats fail.
const MIN_SILENCE: Duration = Duration::from_secs(2);

impl Session {
    /// With authentication on, the caller must have logged in.
    pub fn facts(&self) -> Result<Facts> {
        self.authorize("facts", Access::Login)?;
        let has_repaired_table = self.node().directory.has_damaged_table();
        let mut facts =
            Facts { certificates: self.certificates(), has_repaired_table, ..self.measurements() };
        // A caller who may not see the clients still gets the other facts.
        if self.may(Access::Root) {
            let Busiest { window, total, clients, .. } = self.busiest()?;
            let rate = |load: Load| load.requests() as f64 / window.as_secs_f64();
            facts.requests_per_second = rate(total);
            facts.busiest_client = clients.into_iter().next().map(|client| Client {
                address: client.address.to_string(),
                user: client.user,
                requests_per_second: rate(client.load),
            });
        }
        Ok(facts)
    }

    /// The facts that need no permission of their own, like [`Session::status`].
    pub fn measurements(&self) -> Facts {
        let (node, status, stats) = (self.node(), self.status(), self.stats());
        let (config, recent) = (&node.config, &node.recent);
        let view = self.running().map(|running| running.consensus.view());
        let members = status.members.iter().filter_map(|member| self.member(&status, view.as_ref()?, member));
        Facts {
            node_id: status.name.to_string(),
            member_id: status.member.map(|id| id.to_string()),
            cluster_id: status.cluster.map(|id| id.to_string()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: self.uptime().as_secs(),
            leader_id: status.leader.as_ref().map(ToString::to_string),
            term: status.term,
            not_ready: status.not_ready.clone(),
            warning: status.warning.clone(),
            in_alarm: status.in_alarm,
            elections: recent.elections(),
            members: members.collect(),
            writes: recent.latency(|sample| Some(sample.writes)),
            reads: recent.latency(|sample| Some(sample.reads)),
            timeouts: recent.timeouts(),
            fsync: recent.latency(|sample| Some(sample.fsync)),
            fsync_stalled_ms: node.log.stalled_for().as_millis() as u64,
            core_delay_ms: recent.core_delay_ms(),
            serving_delay_ms: recent
                .latency(|sample| Some(sample.serving_delay))
                .map_or(0.0, |delay| delay.ms),
            apply_lag_ms: recent.age_ms(|sample| sample.committed > status.applied),
            keys: stats.keys,
            store_bytes: stats.row_bytes,
            quota_bytes: Some(config.quota_backend_bytes).filter(|quota| *quota > 0),
            free_disk_bytes: self.free_disk_bytes(),
            min_free_bytes: config.min_free_bytes,
            lacks_room: self.lacks_room(),
            resident_bytes: process::resident_bytes(),
            memory_limit_bytes: process::memory_limit(),
            settings: shared_settings(config),
            backup_age_seconds: node
                .last_backup
                .time_ms()
                .map(|then| node.world.clock.now_ms().saturating_sub(then) / 1000),
            ..Facts::default()
        }
    }

    fn member(&self, status: &Status, view: &View, member: &MemberStatus) -> Option<Member> {
        let (seen, recent) = (view.member(member.id)?, &self.node().recent);
        let mut facts = Member {
            node_id: member.name.to_string(),
            member_id: member.id.to_string(),
            url: member.client_url().to_owned(),
            peer_url: member.url.clone(),
            voter: member.voter,
            version: member.version.clone(),
            round_trip_ms: member.round_trip.map(|time| time.as_micros() as f64 / 1000.0),
            receives_snapshot: member.snapshot.is_some(),
            ..Member::default()
        };
        if status.member == Some(member.id) {
            return Some(facts);
        }

        facts.silent = is_silent(seen, view.role, status.election_timeout);
        if view.role == Role::Leader {
            facts.replication = recent.latency(|sample| sample.replication.get(&member.id).copied());
            facts.lag_entries = view.last_log.unwrap_or(0).saturating_sub(seen.matched.unwrap_or(0));
            // A new leader does not know yet what its followers have.
            facts.lag_ms = recent.age_ms(|sample| sample.term == view.term && sample.last_log > seen.matched);
        }
        Some(facts)
    }

    fn certificates(&self) -> Vec<Certificate> {
        let node = self.node();
        let sides = node.config.tls.clients.iter().chain(&node.config.tls.members);
        let paths: Vec<_> = sides.flat_map(|side| side.trusted_ca.iter().chain([&side.cert])).collect();
        let path_of = |name: &str| {
            let path = paths.iter().find(|path| path.ends_with(Path::new(name)))?;
            path::absolute(path)
                .ok()
                .filter(|_| self.may(Access::Root))
                .map(|path| path.display().to_string())
        };
        let now = (node.world.clock.now_ms() / 1000).cast_signed();
        let ends = node.world.security.tls.iter().flat_map(|tls| tls.certificate_ends());
        ends.map(|(name, end)| Certificate {
            file: path_of(&name).unwrap_or(name),
            expires_in_seconds: end - now,
        })
        .collect()
    }
}

/// A leader judges by its heartbeats. Other nodes send only pings, and a failed call may be from long ago.
fn is_silent(member: &MemberView, role: Role, election_timeout: Duration) -> bool {
    let is_lost = member.round_trip.is_none() && member.unreachable;
    let misses_heartbeats = match member.answered_ago {
        Some(ago) => ago >= MIN_SILENCE.max(election_timeout * 2),
        None => member.unreachable,
    };
    !member.has_started() || is_lost || (role == Role::Leader && misses_heartbeats)
}

/// The settings whose difference would make the cluster's behaviour depend on the node that leads or answers.
fn shared_settings(config: &Config) -> BTreeMap<String, String> {
    let ms = |time: Duration| time.as_millis().to_string();
    let or_unset = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
    let timeout = config.election_timeout_is_fixed.then_some(config.election_timeout);
    let settings = [
        ("ELECTION", config.election.as_str().to_owned()),
        ("HEARTBEAT_MS", ms(config.heartbeat)),
        ("ELECTION_TIMEOUT_MS", or_unset(timeout.map(ms))),
        ("ACK", config.ack.as_str().to_owned()),
        ("QUOTA_BACKEND_BYTES", config.quota_backend_bytes.to_string()),
        ("MAX_REQUEST_BYTES", config.max_request_bytes.to_string()),
        ("MAX_TXN_OPS", config.max_txn_ops.to_string()),
        ("HISTORY_AGE_MS", or_unset(config.history_age.map(ms))),
        ("HISTORY_REVISIONS", or_unset(config.history_revisions.map(|count| count.to_string()))),
        ("AUTH_TOKEN", if config.auth_token == AuthToken::Simple { "simple" } else { "jwt" }.to_owned()),
    ];
    settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
