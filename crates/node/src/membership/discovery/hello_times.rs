//! Decides how long to wait for the response to a hello, which comes before any RTT is measured.
//!
//! Nodes are asked in rounds, and a round lasts as long as its slowest response. A wait that is long enough for
//! another continent would slow down each round on a LAN in which one machine is off. So the wait follows the
//! earlier responses: those of the same URL, or else of any. A call that is given up continues, so that a late
//! answer lengthens the next wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The wait on a LAN, where only a busy CPU delays a response.
const MIN_TIMEOUT: Duration = Duration::from_millis(600);
/// The interval at which a call checks whether another response has shortened its timeout.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Limit of remembered URLs. A cluster has far fewer members, but a joining node may name any address.
const MAX_URLS: usize = 1024;

/// The time of the last response from each URL. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct HelloTimes(Arc<Mutex<BTreeMap<String, Duration>>>);

impl HelloTimes {
    /// `None` before the first response.
    pub(crate) fn longest(&self) -> Option<Duration> {
        self.0.lock().values().max().copied()
    }

    /// Runs `call` for up to `limit`. Returns `None` if its result does not come in the time for this URL.
    pub(crate) async fn wait<T: Send + 'static, E: Send + 'static>(
        &self,
        url: &str,
        limit: Duration,
        call: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Option<Result<T, E>> {
        let times = self.clone();
        let asked = url.to_owned();
        let began = Instant::now();
        let mut calling = tokio::spawn(async move {
            let result = tokio::time::timeout(limit, call).await.ok()?;
            Some(result.inspect(|_| times.note(asked, began.elapsed())))
        });
        loop {
            if let Ok(result) = tokio::time::timeout(POLL_INTERVAL, &mut calling).await {
                return result.ok().flatten();
            }
            let own = self.0.lock().get(url).copied();
            if own.or_else(|| self.longest()).is_some_and(|last| began.elapsed() >= MIN_TIMEOUT + last * 2) {
                return None;
            }
        }
    }

    fn note(&self, url: String, took: Duration) {
        let mut times = self.0.lock();
        if times.len() >= MAX_URLS {
            times.clear();
        }
        times.insert(url, took);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_node_is_not_waited_for_long_and_a_distant_one_is_heard_the_second_time() {
        let (times, ms) = (HelloTimes::default(), Duration::from_millis);
        let ask = |url, takes| times.wait(url, ms(2400), tokio::time::sleep(ms(takes)).map(Ok::<(), ()>));
        let began = Instant::now();
        let round = tokio::join!(ask("near", 0), ask("far", 1200), ask("off", 60_000));
        assert_eq!((round, began.elapsed()), ((Some(Ok(())), None, None), MIN_TIMEOUT));

        tokio::time::sleep(ms(700)).await;
        assert_eq!(ask("far", 1200).await, Some(Ok(())));
    }
}
