//! The measured quantities, and their values from all rounds.

use std::collections::BTreeMap;

use bellwether_load::target::Freshness;
use bellwether_load::{Extent, Load, Workload};
use serde::{Serialize, Serializer};

use super::Plan;

/// The number of concurrent clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Clients {
    /// Measures latency, because there is nothing to batch.
    One,
    /// For requests that are large by themselves.
    Few,
    /// The load of most measurements.
    Many,
    /// Shows the best effect of batching.
    Most,
}

impl Clients {
    /// The numbers of clients with which writes are measured.
    pub const ALL: [Self; 3] = [Self::One, Self::Many, Self::Most];

    pub fn count(self) -> usize {
        match self {
            Self::One => 1,
            Self::Few => 16,
            Self::Many => 64,
            Self::Most => 256,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Connections {
    /// One connection for each client.
    Own,
    /// A few connections that all clients share.
    Shared,
}

/// The requests of the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    Put,
    LocalGet,
    Get,
    Mixed,
    Swap,
    Watch,
    Range,
}

/// Compare-and-swaps use fewer keys, because each key must be read first, which takes time.
const SWAPPED_KEYS: u64 = 10_000;

impl Job {
    pub fn load(self, clients: Clients, plan: &Plan) -> Load {
        let workload = match self {
            Self::Put => Workload::Put,
            Self::LocalGet | Self::Get => Workload::Get,
            Self::Mixed => Workload::Mixed,
            Self::Swap => Workload::Txn,
            Self::Watch => Workload::Watch,
            Self::Range => Workload::Range,
        };
        Load {
            workload,
            clients: clients.count(),
            keys: if self == Self::Swap { plan.keys.min(SWAPPED_KEYS) } else { plan.keys },
            freshness: if self == Self::LocalGet { Freshness::Local } else { Freshness::Linearizable },
            value_bytes: plan.value_bytes,
            warmup: plan.warmup,
            extent: Extent::Time(plan.window),
            ..Load::default()
        }
    }
}

/// One measured quantity. Rates are per second, processor times in seconds per 1,000 operations, latencies in
/// milliseconds, other times in seconds, and memory in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    SyncsByOne,
    SyncsByThree,
    /// The median time of one sync by one writer, in milliseconds.
    SyncTime,
    /// Writes per second, by the connections of the clients.
    PutsBy(Clients, Connections),
    Rate(Job, Clients),
    P50(Job, Clients),
    P99(Job, Clients),
    ServerCpu(Job, Clients),
    ClientCpu(Job, Clients),
    /// The rate of clients that are spread over all nodes, including their writes.
    SpreadRate(Job, Connections),
    SpreadServerCpu(Job, Connections),
    /// Syncs of the log for each write, on an average node.
    SyncsPerWrite(Clients),
    /// Bytes written to disk for each byte of key and value, on an average node.
    DiskBytesPerByte(Clients),
    /// The longest time without an accepted write when the leader ends.
    KilledGap,
    TerminatedGap,
    PausedGap,
    /// The time that a node with missed writes needs, from its start until it has these writes.
    CatchUp,
    /// The time that a node with many keys needs, from its start until it returns the newest key.
    StartFull,
    MemoryIdle,
    MemoryFilled,
    MemoryLoaded,
    /// The number of busy cores, summed over the three servers.
    IdleCpu,
    StartToWrite,
}

/// All values of each quantity.
#[derive(Clone, Debug, Default)]
pub struct Samples(BTreeMap<Figure, Vec<f64>>);

impl Samples {
    pub fn add(&mut self, figure: Figure, value: f64) {
        self.0.entry(figure).or_default().push(value);
    }

    pub fn of(&self, figure: Figure) -> &[f64] {
        self.0.get(&figure).map_or(&[], Vec::as_slice)
    }

    pub fn median(&self, figure: Figure) -> Option<f64> {
        median(self.of(figure))
    }

    pub fn max(&self, figure: Figure) -> Option<f64> {
        self.of(figure).iter().copied().max_by(f64::total_cmp)
    }

    /// The distance between the lowest and the highest value, as a fraction of the median.
    pub fn spread(&self, figure: Figure) -> Option<f64> {
        let min = self.of(figure).iter().copied().min_by(f64::total_cmp)?;
        Some((self.max(figure)? - min) / self.median(figure)?)
    }
}

pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => None,
        odd if odd % 2 == 1 => Some(sorted[middle]),
        _ => Some((sorted[middle - 1] + sorted[middle]) / 2.0),
    }
}

impl Serialize for Samples {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(figure, values)| (format!("{figure:?}"), values)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_spreads() {
        let mut samples = Samples::default();
        assert_eq!(samples.median(Figure::CatchUp), None);
        for value in [5.0, 1.0, 3.0] {
            samples.add(Figure::CatchUp, value);
        }
        assert_eq!(samples.median(Figure::CatchUp), Some(3.0));
        samples.add(Figure::CatchUp, 4.0);
        assert_eq!(samples.median(Figure::CatchUp), Some(3.5));
        assert_eq!(samples.max(Figure::CatchUp), Some(5.0));
        assert_eq!(samples.spread(Figure::CatchUp), Some(4.0 / 3.5));
    }
}
