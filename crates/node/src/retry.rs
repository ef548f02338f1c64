//! Repeats requests until there is a leader, instead of letting them fail at once. etcd's clients
//! expect that. A request is repeated only if the failed attempt certainly changed nothing.

use std::time::Duration;

use tokio::time::Instant;

use bellwether_base::error::{Error, Result};

/// How often to check whether there is a leader. An election takes some hundred milliseconds.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Whether the attempt failed because there was no leader, and changed nothing.
fn is_no_leader_error(error: &Error) -> bool {
    matches!(error, Error::NotLeader { .. } | Error::NoQuorum { .. })
}

/// Repeats `attempt` until it has a result other than a missing leader, or until the timeout.
pub(crate) async fn retry_until_leader<T, F: Future<Output = Result<T>>>(
    timeout: Duration,
    attempt: impl Fn(Duration) -> F,
) -> Result<T> {
    retry_while(|| true, timeout, attempt).await
}

/// Like [`retry_until_leader`], but only as long as a leader `is_expected`.
pub(crate) async fn retry_while<T, F: Future<Output = Result<T>>>(
    is_expected: impl Fn() -> bool,
    timeout: Duration,
    attempt: impl Fn(Duration) -> F,
) -> Result<T> {
    let deadline = Instant::now() + timeout;
    let mut left = timeout;
    loop {
        match attempt(left).await {
            Err(error)
                if is_no_leader_error(&error)
                    && is_expected()
                    && Instant::now() + LEADER_POLL_INTERVAL < deadline =>
            {
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
                left = deadline - Instant::now();
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use bellwether_base::types::Role;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn leaderless() -> Error {
        Error::NotLeader { role: Role::Follower, leader: None }
    }

    #[tokio::test(start_paused = true)]
    async fn it_waits_for_a_leader_and_no_longer_than_it_may() {
        let tries = Cell::new(0);
        let third = async |_| {
            tries.set(tries.get() + 1);
            if tries.get() < 3 { Err(leaderless()) } else { Ok(tries.get()) }
        };
        assert_eq!(retry_until_leader(TIMEOUT, third).await, Ok(3));
        let began = Instant::now();
        assert_eq!(
            retry_until_leader(TIMEOUT, async |_| Err::<(), _>(leaderless())).await,
            Err(leaderless())
        );
        assert!(began.elapsed() <= TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_never_retried() {
        let tries = Cell::new(0);
        let unknown = || Error::Unknown { why: "no answer".to_owned() };
        let attempt = async |_| {
            tries.set(tries.get() + 1);
            Err::<(), _>(unknown())
        };
        assert_eq!(retry_until_leader(TIMEOUT, attempt).await, Err(unknown()));
        assert_eq!(tries.get(), 1);
    }
}
