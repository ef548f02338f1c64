//! The results of a window, with the names and units of the output.

use std::time::Duration;

use serde::Serialize;

use crate::keys::Distribution;
use crate::load::{Load, Pace, Workload};
use crate::tally::Tally;
use crate::window::Measured;

/// The structure is flat, so that it can be one JSON object or one line of CSV.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    pub workload: Workload,
    pub clients: usize,
    pub distribution: Distribution,
    pub value_bytes: usize,
    /// The intended requests per second. `None` in a closed loop.
    pub intended_per_second: Option<f64>,
    pub seconds: f64,
    /// Requests with a successful response. For watchers, the events that they received.
    pub operations: u64,
    pub per_second: f64,
    pub errors: u64,
    /// Reads that found nothing.
    pub missing: u64,
    /// Compare-and-swaps that lost against another client.
    pub lost_races: u64,
    /// Requests that were still running at the end.
    pub unanswered: u64,
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
    /// The longest time without a successful response.
    pub longest_gap_us: u64,
    /// CPU seconds of this process per 1,000 operations.
    pub client_cpu_per_1000: f64,
    /// CPU seconds of all servers per 1,000 operations. `None` if their process ids are unknown.
    pub server_cpu_per_1000: Option<f64>,
    /// The resident memory of all servers at the end.
    pub server_resident_bytes: Option<u64>,
    /// The growth of that memory in the window, per operation.
    pub server_growth_bytes_per_operation: Option<f64>,
    /// The first error's text.
    pub first_error: Option<String>,
}

impl Outcome {
    pub(crate) fn new(load: &Load, tally: &Tally, measured: &Measured) -> Self {
        let latencies = tally.latencies.borrow();
        let operations = tally.operations.get();
        let seconds = measured.took.as_secs_f64();
        let per = |amount: f64| if operations == 0 { 0.0 } else { amount / operations as f64 };
        let per_1000 = |spent: Duration| per(spent.as_secs_f64() * 1000.0);
        let servers = measured.servers.as_ref();
        Self {
            workload: load.workload,
            clients: load.clients,
            distribution: load.distribution,
            value_bytes: load.value_bytes,
            intended_per_second: match load.pace {
                Pace::Open(rate) => Some(rate),
                Pace::Closed => None,
            },
            seconds,
            operations,
            per_second: operations as f64 / seconds,
            errors: tally.errors.get(),
            missing: tally.missing.get(),
            lost_races: tally.lost.get(),
            unanswered: tally.in_flight.get(),
            p50_us: latencies.value_at_quantile(0.5),
            p90_us: latencies.value_at_quantile(0.9),
            p99_us: latencies.value_at_quantile(0.99),
            p999_us: latencies.value_at_quantile(0.999),
            max_us: latencies.max(),
            longest_gap_us: u64::try_from(tally.longest_gap().as_micros()).unwrap_or(u64::MAX),
            client_cpu_per_1000: per_1000(measured.own_cpu),
            server_cpu_per_1000: servers.map(|servers| per_1000(servers.cpu)),
            server_resident_bytes: servers.map(|servers| servers.resident_after),
            server_growth_bytes_per_operation: servers
                .map(|servers| per(servers.resident_after as f64 - servers.resident_before as f64)),
            first_error: tally.first_error.borrow().clone(),
        }
    }
}
