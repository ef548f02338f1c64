//! Encodes a log entry: its commands and the time of the proposal.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use crate::lease_clock::LeaseClock;
use bellwether_base::env::Clock;
use bellwether_base::proto::log::{Command, CommandBatch};

use super::command_format::format_of;

/// The clocks whose time goes into every log entry. Apply reads no clock: all replicas must get the
/// same result.
#[derive(Clone)]
pub(crate) struct Clocks {
    pub wall: Arc<dyn Clock>,
    pub lease: LeaseClock,
}

/// The time at which a batch is proposed, in milliseconds on both clocks.
#[derive(Clone, Copy)]
pub(crate) struct ProposedAt {
    time_ms: u64,
    lease_clock_ms: u64,
}

impl Clocks {
    pub(crate) fn now(&self) -> ProposedAt {
        ProposedAt { time_ms: self.wall.now_ms(), lease_clock_ms: self.lease.now_ms() }
    }
}

/// Encodes the commands of one log entry, in the oldest format that has them, but not below `least_format`.
pub(crate) fn encode(commands: Vec<Command>, least_format: u32, at: ProposedAt) -> Bytes {
    let ProposedAt { time_ms, lease_clock_ms } = at;
    CommandBatch { format: format_of(&commands).max(least_format), time_ms, commands, lease_clock_ms }
        .encode_to_vec()
        .into()
}
