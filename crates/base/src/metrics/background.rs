//! Remembers the background work that is failing.
//!
//! No client waits for such work, so its failure would show only in the log. But it often means that the next start
//! will fail, too: for example, a node whose renewed certificate lacks its key goes on with the old one.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Some work is retried only when it is needed again. Its last failure counts for this long.
const REMEMBERED_FOR: Duration = Duration::from_mins(5);

#[derive(Default)]
pub struct BackgroundWork {
    /// The work whose last attempt has failed.
    failing: Mutex<BTreeMap<&'static str, FailingWork>>,
}

/// Failures of one kind of work, without a success in between.
#[derive(Clone)]
pub struct FailingWork {
    pub work: &'static str,
    pub first_at: Instant,
    pub last_at: Instant,
    pub last_error: String,
}

impl BackgroundWork {
    /// Notes the result of an attempt. `work` completes the sentence "This node cannot ...".
    pub fn note<T>(&self, work: &'static str, result: &Result<T, impl Display>) {
        let mut failing = self.failing.lock();
        let earlier = failing.remove(work);
        if let Err(error) = result {
            let last_at = Instant::now();
            let first_at = earlier.map_or(last_at, |earlier| earlier.first_at);
            failing.insert(work, FailingWork { work, first_at, last_at, last_error: error.to_string() });
        }
    }

    pub fn failing(&self) -> Vec<FailingWork> {
        self.failing.lock().values().filter(|it| it.last_at.elapsed() < REMEMBERED_FOR).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn work_fails_from_its_first_error_until_it_succeeds() {
        let background = BackgroundWork::default();
        background.note::<()>("a", &Err("first"));
        tokio::time::advance(Duration::from_secs(3)).await;
        background.note::<()>("a", &Err("last"));
        background.note("b", &Ok::<(), &str>(()));
        let failing = background.failing();
        let found: Vec<_> = failing
            .iter()
            .map(|it| (it.work, (it.last_at - it.first_at).as_secs(), &*it.last_error))
            .collect();
        assert_eq!(found, [("a", 3, "last")]);

        background.note("a", &Ok::<(), &str>(()));
        assert!(background.failing().is_empty());
    }
}
