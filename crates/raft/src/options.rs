//! The settings of the engine.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::SnapshotPolicy;

use bellwether_base::proto::peer::{Header, Run};
use bellwether_base::types::{ClusterId, ElectionPolicy, LogIndex, MemberId, MemberName, Term};

use super::timing::Timing;

/// Limit of entries in one replication message. The bytes have a limit, too.
const MAX_ENTRIES_PER_MESSAGE: u64 = 512;
/// The pauses between attempts to reach a follower. They decide how soon a node that returns gets messages.
const BACKOFF: &str = "20ms 50ms 100ms ...200ms";

#[derive(Clone, Debug)]
pub struct Options {
    pub cluster: ClusterId,
    pub me: MemberId,
    pub name: MemberName,
    pub run: Run,
    /// The nonces of the boots before this one, oldest first, and the term in which this one began.
    pub ancestors: Vec<u64>,
    pub first_term: Term,
    /// The index of the last log entry when this node booted.
    pub log_end: LogIndex,
    /// The address at which this node expects to be reachable.
    pub url: String,
    /// The addresses for clients, if they do not use `url`.
    pub client_urls: Vec<String>,
    /// The members that this node reaches only at these addresses, whatever the membership says.
    pub fixed_urls: BTreeMap<MemberName, String>,
    /// The times before any round trip is measured.
    pub timing: Timing,
    pub policy: ElectionPolicy,
    /// `LEADER_PRIORITY`
    pub priority: u32,
    /// True if this node transfers leadership to a voter that is clearly nearer to a majority.
    pub moves_by_rtt: bool,
    /// True if this node does not wait for a leader whose process has ended.
    pub early_election: bool,
    pub snapshot_every: u64,
    pub log_keep: u64,
    /// The newest format of log entries that this node reads.
    pub newest_format: u32,
}

impl Options {
    /// The beginning of every message to another member.
    pub fn header_to(&self, member: MemberId) -> Header {
        Header {
            cluster: self.cluster.0,
            from: self.me.0,
            to: member.0,
            run: Some(self.run),
            ancestors: self.ancestors.clone(),
            first_term: self.first_term,
            log_end: Some(self.log_end),
            url: self.url.clone(),
            client_urls: self.client_urls.clone(),
        }
    }

    pub(super) fn engine_config(&self) -> Result<openraft::Config, openraft::ConfigError> {
        let ms = |duration: Duration| duration.as_millis() as u64;
        let (heartbeat, shortest_wait) = (ms(self.timing.heartbeat), ms(self.timing.shortest_wait()));
        // Replication makes some heartbeats redundant. They are left out if the election timeout has room for
        // the longer gap.
        let room = shortest_wait > 2 * heartbeat + heartbeat / 4 + 1;
        openraft::Config {
            cluster_name: self.cluster.to_string(),
            heartbeat_interval: heartbeat,
            // Less than an interval, or a heartbeat that was a little late would suppress the next one.
            heartbeat_min_interval: room.then_some(heartbeat * 3 / 4),
            // `ticks` has the timer for the heartbeats.
            enable_tick: false,
            election_timeout_min: shortest_wait,
            election_timeout_max: ms(self.timing.election_timeout),
            // `election` starts every campaign, because the engine's timer cannot follow the round trip.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // Nor does a restarted leader campaign at once, which would skip the pre-vote.
            enable_leader_restore: Some(false),
            allow_log_reversion: Some(false),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            // `purge` decides instead.
            max_in_snapshot_log_to_keep: u64::MAX,
            max_payload_entries: MAX_ENTRIES_PER_MESSAGE,
            // The followers get a batch before the leader's own disk has it. The engine warns that this makes
            // its batches smaller, but ours are complete before they reach the engine.
            broadcast_submitted_on_append: Some(true),
            backoff: Some(BACKOFF.to_owned()),
            ..Default::default()
        }
        .validate()
    }
}
