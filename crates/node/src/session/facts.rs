//! The facts from which `bellwether doctor`, the web console and some metrics are made.
//!
//! Operators need them most when the cluster is broken, so only a probe waits for another member, for the core, or
//! for a write to the disk, and it does so for a few seconds at most.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{self, Path};
use std::time::Duration;

use bellwether_base::clients::Resource;
use bellwether_base::env::tls::ConnectFault;
use bellwether_base::env::{platform, process, secret};
use bellwether_base::error::Result;
use bellwether_base::types::{MemberId, Role};
use bellwether_doctor::{
    Certificate, Client, ClientError, ConnectionHolder, Facts, FailingWork, Member, Refusal,
};
use bellwether_raft::election::Condition;
use bellwether_raft::view::{MemberView, View};
use bellwether_store::Access;

use super::{Busiest, Load, Session, Status};
use crate::config::{AuthToken, Config};
use crate::maintenance::last_backup::BackupKind;
use crate::membership::changes::MemberStatus;
use crate::peers::{CERTIFICATE_MUST_NAME, NO_CLUSTER_YET, WRONG_MEMBER};
use crate::vitals::{ClusterEvent, Point};

/// A follower that has not answered its leader for this time, and for two election timeouts, is silent. On a busy
/// machine, single heartbeats fail.
const MIN_SILENCE: Duration = Duration::from_secs(2);
/// After an election, the requests that waited for the old leader may still fail for this long.
const FAILOVER: Duration = Duration::from_secs(1);

impl Session {
    /// With authentication on, the caller must have logged in.
    pub fn facts(&self) -> Result<Facts> {
        self.authorize("facts", Access::Login)?;
        let has_repaired_table = self.node().directory.has_corrupt_database();
        let mut facts = Facts { has_repaired_table, ..self.measurements() };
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

    /// Tests whether the cluster can commit and confirm a read. The next facts have the result.
    pub async fn probe(&self) -> Result<()> {
        self.authorize("facts", Access::Login)?;
        let node = self.node();
        node.vitals.prober.run(self.running(), &node.reads).await;
        Ok(())
    }

    /// The figures of the last hour, the oldest first.
    pub fn series(&self) -> Result<Vec<Point>> {
        self.read_authorized("series", Access::Login, |node| node.vitals.series.points())
    }

    /// The latest elections, restarts and changes of the membership, the oldest first.
    pub fn cluster_events(&self) -> Result<Vec<ClusterEvent>> {
        self.read_authorized("series", Access::Login, |node| node.vitals.timeline.events())
    }

    /// The names of the members that do not answer this node. Unlike their addresses, they are no secret.
    pub fn silent_members(&self) -> Vec<String> {
        let Some(running) = self.running() else { return Vec::new() };
        let (consensus, view) = (&running.consensus, running.consensus.view());
        let others = view.members.iter().filter(|member| member.id != consensus.me());
        let silent = others.filter(|member| is_silent(member, view.role, consensus.timing().lease()));
        silent.map(|member| member.name.to_string()).collect()
    }

    /// The addresses in `PEERS`, if this node was restored and none of them has joined it yet.
    pub fn absent_peers(&self) -> Vec<String> {
        self.node().guard.absent_peers()
    }

    /// The facts that need no permission of their own, like [`Session::status`].
    pub fn measurements(&self) -> Facts {
        let (node, status, stats) = (self.node(), self.status_as_replica(), self.stats());
        let (config, vitals, recent) = (&node.config, &node.vitals, &node.vitals.recent);
        let consensus = self.running().map(|running| &running.consensus);
        let view = consensus.map(|consensus| consensus.view());
        let (probe, lost) = vitals.prober.last(status.applied).unzip();
        let lost = lost.unwrap_or_default();
        let members =
            status.members.iter().filter_map(|member| self.member(&status, view.as_ref()?, member, &lost));
        let (election_terms, failures) =
            (vitals.incidents.election_terms(), vitals.outcomes.failures.summary());
        let (cpu_limit_cores, throttled_share) = recent.throttling().unzip();
        let back_for = self.running().and_then(|running| running.registration.answering_for());
        let alarms = node.store.applied().alarms;
        let alarms: BTreeSet<&str> = alarms.all().iter().map(|alarm| alarm.kind.name()).collect();
        let leader_known_for = vitals.leader_known_for();
        let is_uncommitted = |term, last_log| term == status.term && last_log > status.committed;
        Facts {
            node_id: status.name.to_string(),
            member_id: status.member.map(|id| id.to_string()),
            cluster_id: status.cluster.map(|id| id.to_string()),
            cluster_name: config.cluster_name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            uptime_seconds: self.uptime().as_secs(),
            leader_id: status.leader.as_ref().map(ToString::to_string),
            term: status.term,
            not_ready: status.not_ready.clone(),
            conflict: node.guard.conflict(),
            absent_peers: self.absent_peers(),
            stale_settings: node.guard.stale_settings.lock().clone(),
            ignored_variables: config.ignored_variables.clone(),
            warning: status.warning.clone(),
            in_alarm: status.in_alarm,
            alarms: alarms.into_iter().map(str::to_owned).collect(),
            elections: election_terms.len() as u64,
            election_terms,
            crashes: vitals.incidents.crashes(),
            probe,
            members: members.collect(),
            writes: recent.latency(|sample| Some(sample.writes)),
            reads: recent.latency(|sample| Some(sample.reads)),
            timeouts: recent.timeouts(),
            failures,
            last_failure: failures.and_then(|_| vitals.outcomes.last_failure.lock().clone()),
            kept_out: vitals.outcomes.kept_out.summary(),
            slow_requests: vitals.outcomes.slow.summary(),
            responses: recent.responses(leader_known_for.unwrap_or_default().saturating_sub(FAILOVER)),
            last_failed_status: node.metrics.responses.last_failed_status(),
            last_client_error: self.last_client_error(),
            last_misdirected_client: (node.metrics.responses.last_misdirected_client())
                .filter(|_| self.may(Access::Root))
                .map(|address| address.to_string()),
            leader_known_seconds: leader_known_for.map(|time| time.as_secs()),
            connections: node.metrics.clients.used(Resource::Connections) as u64,
            most_connections: self.most_connections(),
            max_connections: Some(config.max_connections() as u64),
            fsync: recent.latency(|sample| Some(sample.fsync)),
            fsync_stalled_ms: node.log.stalled_for().as_millis() as u64,
            fsync_stalls: vitals.fsync_stalls.summary(),
            table_stalled_ms: vitals.disk.stalled_for().as_millis() as u64,
            members_file_stalled_ms: node.local.small_files.stalled_for().as_millis() as u64,
            back_for_ms: back_for.map(|time| time.as_millis() as u64),
            core_delay_ms: recent.core_delay_ms(),
            serving_delay_ms: recent
                .latency(|sample| Some(sample.serving_delay))
                .map_or(0.0, |delay| delay.ms),
            apply_lag_ms: recent.age_ms(|sample| sample.committed > status.applied),
            commit_lag_ms: match status.role {
                Role::Leader => recent.age_ms(|sample| is_uncommitted(sample.term, sample.last_log)),
                Role::Follower | Role::Candidate => 0,
            },
            has_stopped_applying: node.health.has_stopped_applying(),
            loses_large_packets: consensus.is_some_and(|it| it.has_condition(Condition::LosesLargePackets)),
            late_timers: recent.late_timers(),
            pauses: vitals.pauses.summary(),
            cpu_limit_cores,
            cpu_throttled_share: throttled_share.unwrap_or(0.0),
            retransmitted_share: recent.retransmitted_share(),
            keys: stats.keys,
            store_bytes: stats.row_bytes,
            old_versions: node.store.old_versions(),
            disk_bytes: Some(stats.disk_bytes + self.log_disk_bytes()),
            quota_bytes: Some(config.quota_backend_bytes).filter(|quota| *quota > 0),
            free_disk_bytes: self.free_disk_bytes(),
            min_free_bytes: config.min_free_bytes,
            free_inodes: node.world.disk.free_inodes(),
            lacks_room: self.lacks_room(),
            resident_bytes: process::resident_bytes(),
            anonymous_bytes: platform::anonymous_bytes(),
            memory_limit_bytes: process::memory_limit(),
            machine_available_bytes: platform::machine_memory().map(|machine| machine.available_bytes),
            certificates: self.certificates(),
            settings: shared_settings(config),
            backup_age_seconds: node.last_backup.age(BackupKind::Full, &node.world).map(|age| age.as_secs()),
            backup_lag_seconds: node
                .last_backup
                .age(BackupKind::Changes, &node.world)
                .map(|age| age.as_secs()),
            stateful_set: vitals.stateful_set.lock().clone(),
            failing_work: self.failing_work(),
            audit_error: node.requests.audit_error(),
            audit_records_lost: node.requests.lost_records(),
            ..Facts::default()
        }
    }

    fn failing_work(&self) -> Vec<FailingWork> {
        let failing = self.metrics().background.failing().into_iter().map(|it| FailingWork {
            work: it.work.to_owned(),
            seconds: (it.last_at - it.first_at).as_secs(),
            error: self.may(Access::Root).then_some(it.last_error),
        });
        failing.collect()
    }

    /// Only `root` learns the client's address.
    fn last_client_error(&self) -> Option<ClientError> {
        let error = self.node().metrics.responses.last_client_error()?;
        Some(ClientError {
            status: error.status,
            address: self.may(Access::Root).then(|| error.client.to_string()),
        })
    }

    /// Only `root` learns the client's address.
    fn most_connections(&self) -> Option<ConnectionHolder> {
        let clients = &self.node().metrics.clients;
        let most = clients.snapshots().into_iter().max_by_key(|client| client.connections)?;
        let room =
            clients.usage_of(most.address).has_room(Resource::Connections, self.config().max_connections());
        Some(ConnectionHolder {
            address: self.may(Access::Root).then(|| most.address.to_string()),
            connections: most.connections as u64,
            is_refused: room.is_err(),
        })
    }

    /// `lost` has the members that large packets do not reach.
    fn member(
        &self,
        status: &Status,
        view: &View,
        member: &MemberStatus,
        lost: &BTreeSet<MemberId>,
    ) -> Option<Member> {
        let (seen, vitals) = (view.member(member.id)?, &self.node().vitals);
        let recent = &vitals.recent;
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
        facts.restarts = vitals.restarts_of(member.id);
        facts.loses_large_packets = lost.contains(&member.id);
        if let Some(peer) = self.running().and_then(|running| running.consensus.peer(member.id)) {
            // Read before the failure, which a response in between then clears.
            let may_be_new = !peer.health().has_answered()
                && peer.health().failing_for().is_none_or(|time| time < MIN_SILENCE);
            facts.failure = peer.health().failure();
            facts.refusal = facts.failure.as_deref().and_then(refusal_in);
            facts.refuses_connections =
                facts.failure.as_deref().and_then(ConnectFault::named_in) == Some(ConnectFault::Refused);
            facts.silent_seconds = peer.health().failing_for().map(|time| time.as_secs());
            facts.late_pings = peer.health().late_pings();
            facts.clock_ahead_ms = peer.health().clock_ahead_ms();

            // A follower may notice another's crash before the leader does, or its return after it. That is not a
            // partition.
            let is_third_party = view.role != Role::Leader && view.leader.is_some_and(|id| id != member.id);
            if is_third_party && peer.health().failing_for().is_some_and(|time| time < MIN_SILENCE) {
                facts.silent = false;
            }

            // A node that returns quickly on an empty directory never misses a ping, but refuses all of them. A new
            // member that is a moment behind refuses the first ping in the same words.
            facts.silent |= facts.refusal == Some(Refusal::NoData) && !may_be_new;
        }

        if view.role == Role::Leader {
            facts.replication = recent.latency(|sample| sample.replication.get(&member.id).copied());
            facts.lag_entries = view.last_log.unwrap_or(0).saturating_sub(seen.matched.unwrap_or(0));
            // A new leader does not know yet what its followers have.
            facts.lag_ms = recent.age_ms(|sample| {
                let was_member = sample.replication.contains_key(&member.id);
                sample.term == view.term && was_member && sample.last_log > seen.matched
            });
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
        let ends = node.world.security.tls.iter().flat_map(|tls| tls.validities());
        ends.map(|(name, validity)| Certificate {
            file: path_of(&name).unwrap_or(name),
            expires_in_seconds: validity.not_after - now,
            lifetime_seconds: validity.lifetime_seconds(),
        })
        .collect()
    }
}

/// A leader decides by its heartbeats. Other nodes send only pings, and a failed call may be from long ago.
pub(crate) fn is_silent(member: &MemberView, role: Role, election_timeout: Duration) -> bool {
    let is_lost = member.round_trip.is_none() && member.unreachable;
    let misses_heartbeats = match member.answered_ago {
        Some(ago) => ago >= MIN_SILENCE.max(election_timeout * 2),
        None => member.unreachable,
    };
    !member.has_started() || is_lost || (role == Role::Leader && misses_heartbeats)
}

/// Distinguishes a refusal from a missing response. The failure is a string, because it may come from the other member.
fn refusal_in(failure: &str) -> Option<Refusal> {
    let phrases = [
        (secret::OTHER_SECRET, Refusal::OtherSecret),
        (secret::NO_SECRET, Refusal::NoSecret),
        (NO_CLUSTER_YET, Refusal::NoData),
        (WRONG_MEMBER, Refusal::OtherMember),
        (CERTIFICATE_MUST_NAME, Refusal::Certificate),
    ];
    let named = phrases.into_iter().find(|(phrase, _)| failure.contains(phrase)).map(|(_, refusal)| refusal);
    let is_about_certificates =
        ConnectFault::named_in(failure).is_some_and(ConnectFault::is_about_certificates);
    named.or(is_about_certificates.then_some(Refusal::Certificate))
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
        ("FORWARD", config.forward.to_string()),
        ("CONSISTENCY", config.consistency.as_str().to_owned()),
        ("QUOTA_BACKEND_BYTES", config.quota_backend_bytes.to_string()),
        ("MAX_REQUEST_BYTES", config.max_request_bytes.to_string()),
        ("MAX_TXN_OPS", config.max_txn_ops.to_string()),
        ("HISTORY_AGE_MS", or_unset(config.history_age.map(ms))),
        ("HISTORY_REVISIONS", or_unset(config.history_revisions.map(|count| count.to_string()))),
        ("AUTH_TOKEN", if config.auth_token == AuthToken::Simple { "simple" } else { "jwt" }.to_owned()),
    ];
    settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
