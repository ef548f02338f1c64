//! Measures latencies, and the CPU time and memory of processes.

pub mod process;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;

/// The precision of a recorded latency. Three digits keep a histogram small.
const SIGNIFICANT_DIGITS: u8 = 3;
/// The largest latency in microseconds: one minute. Longer ones count as a minute.
const MAX_LATENCY_US: u64 = 60_000_000;

/// A histogram of latencies in microseconds. Its bounds are fixed, so it never grows during a measurement.
pub fn latencies() -> Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, MAX_LATENCY_US, SIGNIFICANT_DIGITS).context("a histogram")
}
