//! Slows down clients that guess passwords, without locking out any user.
//!
//! A *guess* is a wrong password that this member has not seen before. A client with an outdated password makes only
//! one, however often it tries. Passwords are compared one at a time in each of four queues:
//!
//! - `guessers`: for a user whose password this address has guessed several times lately, or from an address that
//!   guesses for many users;
//! - `neighbours`: for other users from such an address, which may be a proxy;
//! - `guessed_users`: from other addresses, for a user with a wrong password lately;
//! - `everybody`: all other clients.
//!
//! After a wrong password, the response is delayed, and the next client of that queue waits for that
//! long. So a guesser is slow and uses only a part of one core. No password is compared with low priority:
//! a user who has mistyped it waits among the guessers too, and on a busy machine, that login would time out.
//!
//! Example: a client at 10.0.0.1 guesses alice's password and waits in `guessers` after each
//! attempt. Alice logs in from 10.0.0.2 and uses `guessed_users`, so she does not wait behind the
//! guesses. Bob uses `everybody` and notices nothing.

use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use quick_cache::sync::Cache;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use bellwether_base::env::Clock;
use bellwether_base::error::{Error, Result};

/// The most users, and the most addresses, whose last wrong password a member remembers.
const MAX_GUESSED: usize = 10_000;
/// How long a wrong password counts against its address and its user, in milliseconds.
const GUESSING_MS: u64 = 60_000;
/// Fewer guesses than this may be typing errors or outdated passwords.
const MIN_GUESSES: u32 = 3;
/// An address that guesses for this many users is trying out names.
const MANY_USERS: u32 = 10;
/// Delay of the response to a wrong password. The next client in the queue waits for it, too.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);
/// The delay in the queue for everybody, where innocent clients wait behind the first wrong
/// password.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// The most clients that wait in one queue. Others are told to come back later, which etcd's clients take as final.
/// So there is room for a fleet that starts at once.
const MAX_WAITING: usize = 4096;
const MAX_WAITING_GUESSERS: usize = 64;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The latest wrong passwords, and the queues in which clients wait for a comparison.
pub(crate) struct LoginThrottle {
    users: Cache<String, Guesses>,
    addresses: Cache<IpAddr, Guesses>,
    users_by_address: Cache<(String, IpAddr), Guesses>,
    /// Counts only the first guess for each user.
    first_guesses: Cache<IpAddr, Guesses>,
    everybody: Queue,
    guessed_users: Queue,
    neighbours: Queue,
    guessers: Queue,
}

/// A series of guesses, each within [`GUESSING_MS`] of the one before.
#[derive(Clone, Copy)]
struct Guesses {
    count: u32,
    last_ms: u64,
}

fn recent_guesses<K: Eq + Hash>(guesses: &Cache<K, Guesses>, key: &K, now_ms: u64) -> u32 {
    guesses.get(key).filter(|it| now_ms.abs_diff(it.last_ms) < GUESSING_MS).map_or(0, |it| it.count)
}

fn count_guess<K: Eq + Hash>(guesses: &Cache<K, Guesses>, key: K, now_ms: u64) {
    let count = recent_guesses(guesses, &key, now_ms).saturating_add(1);
    guesses.insert(key, Guesses { count, last_ms: now_ms });
}

/// A queue that lets one password at a time be compared.
struct Queue {
    turn: Arc<Semaphore>,
    waiting: Semaphore,
    pause: Duration,
}

/// The right to compare a password. The next client of the queue waits until it is dropped.
pub(crate) struct Turn {
    _permit: OwnedSemaphorePermit,
    /// Delay of the response if the password is wrong.
    pub pause: Duration,
}

impl Default for LoginThrottle {
    fn default() -> Self {
        Self {
            users: Cache::new(MAX_GUESSED),
            addresses: Cache::new(MAX_GUESSED),
            users_by_address: Cache::new(MAX_GUESSED),
            first_guesses: Cache::new(MAX_GUESSED),
            neighbours: Queue::new(PAUSE, MAX_WAITING),
            everybody: Queue::new(FIRST_PAUSE, MAX_WAITING),
            guessed_users: Queue::new(PAUSE, MAX_WAITING),
            guessers: Queue::new(PAUSE, MAX_WAITING_GUESSERS),
        }
    }
}

impl Queue {
    fn new(pause: Duration, room: usize) -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), waiting: Semaphore::new(room), pause }
    }
}

impl LoginThrottle {
    /// Waits until a password for this user from this address may be compared.
    pub(crate) async fn turn(&self, name: &str, from: Option<IpAddr>, clock: &dyn Clock) -> Result<Turn> {
        let from = from.map(network_of);
        loop {
            let queue = self.queue(name, from, clock.now_ms());
            let Ok(_waiting) = queue.waiting.try_acquire() else {
                let why = "too many logins are waiting".to_owned();
                return Err(Error::Overloaded { why, retry_after: RETRY_AFTER });
            };
            let permit = queue.turn.clone().acquire_owned().await;
            let permit = permit.map_err(|error| Error::Failed { why: error.to_string() })?;
            // The address may have sent a wrong password while this client waited, which moves the
            // client to another queue.
            if std::ptr::eq(queue, self.queue(name, from, clock.now_ms())) {
                return Ok(Turn { _permit: permit, pause: queue.pause });
            }
        }
    }

    fn queue(&self, name: &str, from: Option<IpAddr>, now_ms: u64) -> &Queue {
        let name = name.to_owned();
        if let Some(from) = from.filter(|from| recent_guesses(&self.addresses, from, now_ms) >= MIN_GUESSES) {
            let is_guessed = recent_guesses(&self.users_by_address, &(name, from), now_ms) >= MIN_GUESSES
                || recent_guesses(&self.first_guesses, &from, now_ms) >= MANY_USERS;
            if is_guessed { &self.guessers } else { &self.neighbours }
        } else if recent_guesses(&self.users, &name, now_ms) > 0 {
            &self.guessed_users
        } else {
            &self.everybody
        }
    }

    /// Records a guess.
    pub(crate) fn note(&self, name: &str, from: Option<IpAddr>, now_ms: u64) {
        count_guess(&self.users, name.to_owned(), now_ms);
        if let Some(from) = from.map(network_of) {
            count_guess(&self.addresses, from, now_ms);
            let user = (name.to_owned(), from);
            if recent_guesses(&self.users_by_address, &user, now_ms) == 0 {
                count_guess(&self.first_guesses, from, now_ms);
            }
            count_guess(&self.users_by_address, user, now_ms);
        }
    }
}

/// An IPv6 client usually has a whole /64 network, so that network counts as one address.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;
    use bellwether_base::env::clock::SystemClock;

    fn address(text: &str) -> Option<IpAddr> {
        Some(text.parse().expect("an address"))
    }

    #[test]
    fn a_guesser_and_the_targeted_user_wait_in_different_queues() {
        let throttle = LoginThrottle::default();
        let (guesser, other) = (address("2001:db8::1"), address("10.0.0.1"));
        throttle.note("alice", guesser, 4);
        let is = |name, from: Option<IpAddr>, now_ms, queue| {
            std::ptr::eq(throttle.queue(name, from.map(network_of), now_ms), queue)
        };
        assert!(is("bob", guesser, 5, &throttle.everybody), "one wrong password is no attack");
        (1..MIN_GUESSES).for_each(|_| throttle.note("alice", guesser, 5));
        assert!(is("alice", guesser, 6, &throttle.guessers) && is("bob", guesser, 6, &throttle.neighbours));
        assert!(is("alice", address("2001:db8::2"), 6, &throttle.guessers), "the same network");
        assert!(is("alice", other, 6, &throttle.guessed_users) && is("bob", other, 6, &throttle.everybody));
        assert!(is("alice", guesser, 5 + GUESSING_MS, &throttle.everybody), "it is forgotten");
        assert_eq!(address("2001:db8:0:1:f::f").map(network_of), address("2001:db8:0:1::"));
        assert_eq!(address("::ffff:10.0.0.1").map(network_of), other);

        (1..MANY_USERS).for_each(|user| throttle.note(&user.to_string(), guesser, 5));
        assert!(is("bob", guesser, 6, &throttle.guessers), "changing names gives a guesser no more room");
    }

    /// Many guesses arrive at once and wait in the queue for everybody. When the first ones turn
    /// out to be wrong, the others must move.
    #[tokio::test]
    async fn a_waiting_guesser_moves_out_of_the_shared_queue() {
        let (throttle, guesser) = (LoginThrottle::default(), address("10.0.0.1"));
        let first = throttle.turn("alice", guesser, &SystemClock).await.expect("a turn");
        let mut next = pin!(throttle.turn("alice", guesser, &SystemClock));
        let waits = poll_fn(|context| Poll::Ready(next.as_mut().poll(context).is_pending()));
        assert!(waits.await);
        (0..MIN_GUESSES).for_each(|_| throttle.note("alice", guesser, SystemClock.now_ms()));
        drop(first);
        let next = next.await.expect("a turn");
        assert_eq!((next.pause, throttle.guessers.turn.available_permits()), (PAUSE, 0));
        let other = throttle.turn("bob", address("10.0.0.2"), &SystemClock).await.expect("a turn");
        assert_eq!(other.pause, FIRST_PAUSE);
    }
}
