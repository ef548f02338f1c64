//! The queue of long work: one piece of the work runs at a time, and short requests go first.
//!
//! A long read is cut into steps of some hundred microseconds, and waits in this queue between two steps
//! ([`Pace`]). Parsing or writing the JSON of a long value cannot be cut, so it is one piece. The queue lets
//! one piece run in each round of the scheduler. So a short request waits for one piece at most, however many
//! long requests there are. Long requests wait for each other.

use std::time::Duration;

use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use bellwether_base::error::Error;
use bellwether_node::config::Memory;
use bellwether_node::session::ops::Pace;

/// Work on more bytes than this is long. Parsing or writing this much JSON takes about a tenth of a
/// millisecond.
pub const LONG_BYTES: usize = 64 * 1024;
/// Limit of long requests at once. This many reads of the longest pages take a few seconds.
pub const MAX_WAITING: usize = 256;
/// Limit of long pages that are built at once. More would take more memory, and would not be quicker.
const MAX_PAGES: usize = 8;
/// A small node builds only as many pages of this size as its replies may take.
const PAGE_BYTES: usize = 2 << 20;
/// After this time, part of the queue has been served.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub struct LongReadQueue {
    running: Semaphore,
    /// One permit for each long request.
    waiting: Semaphore,
    /// One permit for each long page that is being built.
    pages: Semaphore,
    /// The one permit for a page that grows beyond its limit.
    oversized: Semaphore,
}

/// Permission to build a long page. The next one begins when this permit is dropped.
pub type PagePermit<'a> = SemaphorePermit<'a>;

/// Permission to run one piece of work. The next request gets the permission when this permit is dropped.
pub struct Permit<'a>(#[expect(dead_code, reason = "held, never looked at")] SemaphorePermit<'a>);

impl Default for LongReadQueue {
    fn default() -> Self {
        Self::within(&Memory::FULL)
    }
}

impl LongReadQueue {
    pub fn within(memory: &Memory) -> Self {
        Self {
            running: Semaphore::new(1),
            waiting: Semaphore::new(MAX_WAITING),
            pages: Semaphore::new((memory.reply_bytes / PAGE_BYTES).clamp(1, MAX_PAGES)),
            oversized: Semaphore::new(1),
        }
    }

    /// Counts a request whose work is long until the permit is dropped, or refuses the request if there are too
    /// many.
    pub fn enter(&self) -> Result<SemaphorePermit<'_>, Error> {
        self.waiting.try_acquire().map_err(|_| {
            let why = "too many long requests are waiting".to_owned();
            Error::Overloaded { why, retry_after: RETRY_AFTER }
        })
    }

    /// Keep the result as long as the rows.
    pub fn collecting(&self) -> Collecting<'_> {
        Collecting { queue: self, turn: OnceCell::new() }
    }

    /// Waits until a page may grow beyond its limit. One revision can make it as large as all keys together.
    pub async fn begin_oversized_page(&self) -> PagePermit<'_> {
        self.oversized.acquire().await.expect("nobody closes it")
    }

    /// Waits until this piece of work may run, or refuses the work if too many requests wait.
    pub async fn acquire(&self) -> Result<Permit<'_>, Error> {
        let _entered = self.enter()?;
        Ok(Permit(self.running.acquire().await.expect("nobody closes it")))
    }

    /// Waits for a permit if work on this many bytes is long. Short work needs no permit.
    pub async fn acquire_for(&self, bytes: usize) -> Result<Option<Permit<'_>>, Error> {
        if bytes > LONG_BYTES { self.acquire().await.map(Some) } else { Ok(None) }
    }
}

impl Pace for LongReadQueue {
    async fn next_step(&self) {
        let permit = self.running.acquire().await;
        tokio::task::yield_now().await;
        drop(permit);
    }
}

/// The pace of a read that collects its rows. Once it has to wait for a step, it counts as a long page.
pub struct Collecting<'a> {
    queue: &'a LongReadQueue,
    turn: OnceCell<PagePermit<'a>>,
}

impl Collecting<'_> {
    /// Waits until another long page may be built, unless this one has its turn already.
    pub async fn take_turn(&self) {
        self.turn.get_or_init(async || self.queue.pages.acquire().await.expect("nobody closes it")).await;
    }

    pub fn has_turn(&self) -> bool {
        self.turn.initialized()
    }
}

impl Pace for Collecting<'_> {
    async fn next_step(&self) {
        self.take_turn().await;
        self.queue.next_step().await;
    }
}

impl Permit<'_> {
    /// Ends the work. After long work, every task that is ready runs first.
    pub async fn end(self, bytes: usize) {
        if bytes > LONG_BYTES {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::task::LocalSet;

    use super::*;

    const LONG_REQUESTS: usize = 50;

    /// The order in which tasks ran, if many long requests were ready before one heartbeat.
    async fn order(queue: Option<&'static LongReadQueue>) -> Vec<&'static str> {
        let ran = &*Box::leak(Box::new(RefCell::new(Vec::new())));
        let tasks = LocalSet::new();
        for _ in 0..LONG_REQUESTS {
            tasks.spawn_local(async move {
                match queue {
                    Some(queue) => {
                        let permit = queue.acquire().await.expect("there is room");
                        ran.borrow_mut().push("long");
                        permit.end(LONG_BYTES + 1).await;
                    }
                    None => ran.borrow_mut().push("long"),
                }
            });
        }
        tasks.spawn_local(async move { ran.borrow_mut().push("heartbeat") });
        tasks.await;
        ran.take()
    }

    fn before_heartbeat(order: &[&str]) -> usize {
        order.iter().position(|ran| *ran == "heartbeat").expect("it ran")
    }

    #[tokio::test]
    async fn a_heartbeat_waits_behind_one_long_request_not_behind_all() {
        let queue = &*Box::leak(Box::new(LongReadQueue::default()));
        let order = order(Some(queue)).await;
        assert_eq!(order.len(), LONG_REQUESTS + 1);
        assert_eq!(before_heartbeat(&order), 1, "{order:?}");
    }

    #[tokio::test]
    async fn without_the_queue_a_heartbeat_waits_behind_all() {
        assert_eq!(before_heartbeat(&order(None).await), LONG_REQUESTS);
    }

    #[tokio::test]
    async fn the_queue_is_bounded_and_a_request_that_gives_up_leaves_it() {
        let queue = LongReadQueue::default();
        let held = queue.acquire().await.expect("free");
        let mut waiting: Vec<_> = (0..MAX_WAITING).map(|_| Box::pin(queue.acquire())).collect();
        for acquire in &mut waiting {
            assert!(futures::poll!(acquire).is_pending());
        }
        assert!(queue.acquire().await.is_err());
        waiting.clear();
        drop(held);
        assert!(queue.acquire().await.is_ok());
    }
}
