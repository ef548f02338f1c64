//! Remembers rare events for five minutes, in at most one entry for each second.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use bellwether_doctor::Episodes;

const RETENTION: Duration = Duration::from_secs(300);
const RECENT: Duration = Duration::from_secs(30);

struct Second {
    began: Instant,
    count: u64,
    worst: Duration,
}

/// The oldest second comes first.
#[derive(Default)]
pub(crate) struct EpisodeLog(Mutex<VecDeque<Second>>);

impl EpisodeLog {
    pub(crate) fn note(&self, length: Duration) {
        let mut seconds = self.0.lock();
        match seconds.back_mut().filter(|last| last.began.elapsed() < Duration::from_secs(1)) {
            Some(last) => (last.count, last.worst) = (last.count + 1, last.worst.max(length)),
            None => seconds.push_back(Second { began: Instant::now(), count: 1, worst: length }),
        }
        while seconds.front().is_some_and(|first| first.began.elapsed() > RETENTION) {
            seconds.pop_front();
        }
    }

    /// `None` if there was no event.
    pub(crate) fn summary(&self) -> Option<Episodes> {
        let seconds = self.0.lock();
        let within = |span: Duration| seconds.iter().filter(move |second| second.began.elapsed() <= span);
        Some(Episodes {
            count: within(RETENTION).map(|second| second.count).sum(),
            recent: within(RECENT).map(|second| second.count).sum(),
            recent_seconds: within(RECENT).count() as u64,
            worst_ms: within(RETENTION).map(|second| second.worst).max()?.as_millis() as f64,
            ago_seconds: seconds.back()?.began.elapsed().as_secs(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn events_are_recent_then_old_then_forgotten() {
        let log = EpisodeLog::default();
        [100, 900].into_iter().for_each(|ms| log.note(Duration::from_millis(ms)));
        sleep(Duration::from_secs(40)).await;
        log.note(Duration::from_millis(200));
        sleep(Duration::from_secs(2)).await;
        let expected = Episodes { count: 3, recent: 1, recent_seconds: 1, worst_ms: 900.0, ago_seconds: 2 };
        assert_eq!(log.summary(), Some(expected));

        sleep(RETENTION).await;
        assert_eq!(log.summary(), None);
    }
}
