//! Spreads retries, because an outage makes all clients fail in the same moment.

use std::time::Duration;

/// A random time within a quarter of `pause`.
pub fn jittered(pause: Duration) -> Duration {
    let share = getrandom::u32().map_or(0.5, |random| f64::from(random) / f64::from(u32::MAX));
    pause.mul_f64(0.75 + share / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_spread_to_both_sides() {
        let pauses = Vec::from_iter((0..1000).map(|_| jittered(Duration::from_secs(1)).as_millis()));
        assert!(pauses.iter().all(|ms| (750..=1250).contains(ms)), "{pauses:?}");
        assert!(pauses.iter().any(|ms| *ms < 900) && pauses.iter().any(|ms| *ms > 1100), "{pauses:?}");
    }
}
