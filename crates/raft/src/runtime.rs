//! tokio as openraft's runtime, with two differences.
//!
//! - Randomness comes from [`bellwether_base::env::random`]: openraft draws its election timeouts here, and a
//!   simulation must be able to seed them.
//! - A request may ask for more time than openraft gives it ([`allow_until`]). openraft 0.10.0-alpha.37 drops
//!   a request for a vote after `election_timeout_min`. With a slow disk or a distant voter, every vote would
//!   come too late. openraft 0.10.2 counts late votes by itself.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use openraft::OptionalSend;
use openraft_rt::{AsyncRuntime, Instant as _};
use openraft_rt_tokio::{TokioInstant, TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime, TokioWatch};

use tokio::time::{Instant, Sleep};

use bellwether_base::env::random::NodeRng;

type Tokio = TokioRuntime;

thread_local! {
    /// The time until which the timeout around the currently polled future must wait.
    static ALLOWED_UNTIL: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs `future`. openraft does not give it up before `until`.
pub async fn allow_until<F: Future>(until: Instant, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        ALLOWED_UNTIL.set(Some(until));
        future.as_mut().poll(cx)
    })
    .await
}

#[derive(Debug, thiserror::Error)]
#[error("timed out")]
pub struct TimedOut;

pub struct Timeout<F> {
    future: Pin<Box<F>>,
    limit: Pin<Box<Sleep>>,
}

impl<F> Timeout<F> {
    fn new(deadline: Instant, future: F) -> Self {
        Self { future: Box::pin(future), limit: Box::pin(tokio::time::sleep_until(deadline)) }
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, TimedOut>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        ALLOWED_UNTIL.set(None);
        if let Poll::Ready(output) = self.future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        if let Some(until) = ALLOWED_UNTIL.take()
            && until > self.limit.deadline()
        {
            self.limit.as_mut().reset(until);
        }
        ready!(self.limit.as_mut().poll(cx));
        Poll::Ready(Err(TimedOut))
    }
}

#[derive(Debug)]
pub struct NodeRuntime(Tokio);

impl AsyncRuntime for NodeRuntime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = TimedOut;
    type Timeout<R, F: Future<Output = R> + OptionalSend> = Timeout<F>;
    type ThreadLocalRng = NodeRng;
    type Mpsc = TokioMpsc;
    type Watch = TokioWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<F>(future: F) -> Self::JoinHandle<F::Output>
    where
        F: Future + OptionalSend + 'static,
        F::Output: OptionalSend + 'static,
    {
        // Boxed futures have one type, for which tokio's code is compiled once.
        Tokio::spawn(future.boxed())
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(Instant::now() + duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Timeout::new(Instant::now() + deadline.saturating_duration_since(TokioInstant::now()), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Tokio::is_panic(error)
    }

    fn thread_rng() -> NodeRng {
        bellwether_base::env::random::rng()
    }

    fn new(threads: usize) -> Self {
        Self(Tokio::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn a_request_gets_the_time_that_it_asks_for() {
        let answer = || tokio::time::sleep(50 * MS);
        assert!(NodeRuntime::timeout(10 * MS, answer()).await.is_err());
        let until = Instant::now() + 100 * MS;
        assert!(NodeRuntime::timeout(10 * MS, allow_until(until, answer())).await.is_ok());
        let until = Instant::now() + 20 * MS;
        assert!(NodeRuntime::timeout(10 * MS, allow_until(until, answer())).await.is_err());
    }
}
