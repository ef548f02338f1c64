//! The network and the disks of one history. They depend on the seed, and apply from the first packet on.
//!
//! Each node has a distance from the centre of the network, and a message takes the sum of the distances of its
//! two ends. So one draw describes a rack, three regions, or two nodes in one city and a third overseas. Clients
//! are always near the node that they ask.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The round trips at which a cluster must work with default settings, in milliseconds.
pub const ANY_NETWORK_MS: RangeInclusive<f64> = 0.1..=300.0;
/// The round trips within one city. The timetables of the drills assume them.
pub const NEAR_MS: RangeInclusive<f64> = 0.1..=16.0;
/// The most nodes in a history.
const MAX_NODES: usize = 5;
/// The bandwidth of a node, from a poor uplink to a LAN.
const BYTES_PER_SECOND: RangeInclusive<f64> = 250e3..=125e6;
/// Separates these random numbers from all others with the same seed.
const SALT: u64 = 0x00e4_7120;

#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// The time from each node to the centre.
    distances: [Duration; MAX_NODES],
    /// The share by which a message may be late.
    pub jitter: f64,
    /// The round trips of a new connection after TCP's own: one for TLS, and one for the cluster secret.
    pub handshake_round_trips: u32,
    /// The rate at which each node can send to the others.
    pub bytes_per_second: f64,
    /// The longest time of a quick sync.
    pub quick_sync_ms: u64,
}

/// Each order of magnitude is as likely as any other.
fn by_magnitude(rng: &mut SmallRng, range: &RangeInclusive<f64>) -> f64 {
    rng.random_range(range.start().ln()..=range.end().ln()).exp()
}

impl Environment {
    pub fn draw(seed: u64, round_trips_ms: RangeInclusive<f64>) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed ^ SALT);
        let longest_ms = match rng.random_range(0..10) {
            0 => *round_trips_ms.end(),
            1..5 => rng.random_range(round_trips_ms),
            _ => by_magnitude(&mut rng, &round_trips_ms),
        };
        // A round trip covers the distances of both ends twice.
        let radius = Duration::from_secs_f64(longest_ms / 4000.0);
        let far = rng.random_range(0..3);
        let distances = match rng.random_range(0..3) {
            0 => [radius; MAX_NODES],
            1 => {
                std::array::from_fn(|node| if node == far { radius * 2 - radius / 100 } else { radius / 100 })
            }
            _ => std::array::from_fn(|_| radius.mul_f64(rng.random_range(0.05..=1.0))),
        };
        Self {
            distances,
            jitter: rng.random_range(0.0..=0.2),
            handshake_round_trips: rng.random_range(0..=2),
            bytes_per_second: by_magnitude(&mut rng, &BYTES_PER_SECOND),
            quick_sync_ms: rng.random_range(1..=8),
        }
    }

    /// Shortens each round trip to a single step of the simulation. The disks stay as they are.
    pub fn without_latency(self) -> Self {
        Self { distances: Default::default(), bytes_per_second: *BYTES_PER_SECOND.end(), ..self }
    }

    pub fn has_latency(&self) -> bool {
        !self.round_trip().is_zero()
    }

    /// The shortest time of a message between two nodes.
    pub fn latency(&self, a: usize, b: usize) -> Duration {
        self.distances[a] + self.distances[b]
    }

    /// The longest round trip between two nodes, without jitter.
    pub fn round_trip(&self) -> Duration {
        let pairs = (0..MAX_NODES).flat_map(|a| (0..a).map(move |b| (a, b)));
        pairs.map(|(a, b)| self.latency(a, b) * 2).max().unwrap_or_default()
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (jitter, rate) = (self.jitter * 100.0, self.bytes_per_second / 1e6);
        write!(f, "round trips up to {:.1?} + {jitter:.0}%, {rate:.1} MB/s", self.round_trip())
    }
}
