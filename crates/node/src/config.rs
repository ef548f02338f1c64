//! The settings of a node, and what they mean for its log and its timers.

use std::time::Duration;

pub use bellwether_config::*;
use bellwether_raft::timing::Timing;
use bellwether_wal::LogOptions;

pub(crate) fn log_options(config: &Config) -> LogOptions {
    LogOptions {
        segment_bytes: config.log_segment_bytes,
        cache_bytes: config.memory.log_cache_bytes,
        reserve_bytes: config.min_free_bytes,
    }
}

/// The timing of a node that has not measured any RTT yet.
pub(crate) fn timing(config: &Config) -> Timing {
    let Config { heartbeat, election_timeout, election_timeout_is_fixed: is_fixed, .. } = *config;
    Timing { heartbeat, election_timeout, is_fixed, round_trip: Duration::ZERO }.at(None)
}
