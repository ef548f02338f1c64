//! Sleeps on a clock that also counts the time for which this machine is suspended.
//!
//! tokio's timers do not. With them, the holder of a lock would wake up after an hour in a closed laptop, and believe
//! that it had renewed its lease a second ago.

use std::time::Duration;

pub(crate) use boot_time::Instant as BootInstant;

/// No timer runs on this clock, so a sleep polls it. A holder may work for this long after the machine resumes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn sleep_until(end: BootInstant) {
    wait_until_over(|| end.saturating_duration_since(BootInstant::now())).await;
}

async fn wait_until_over(left: impl Fn() -> Duration) {
    while !left().is_zero() {
        tokio::time::sleep(left().min(POLL_INTERVAL)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn a_wait_ends_when_the_machine_has_slept_beyond_it() {
        let left = Cell::new(Duration::from_secs(3600));
        let sleep_of_machine = async {
            tokio::task::yield_now().await;
            left.set(Duration::ZERO);
        };
        let both = async { tokio::join!(wait_until_over(|| left.get()), sleep_of_machine) };
        tokio::time::timeout(Duration::from_secs(60), both).await.expect("long before the hour is over");
    }
}
