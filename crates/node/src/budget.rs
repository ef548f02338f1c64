//! Counts the bytes that clients make a node hold, such as replies that they have not read.
//!
//! The first [`SMALL_BYTES`] of each are not counted. The limits of connections and of concurrent requests already bound
//! them, and a client that hoards memory must not keep out the small requests of other clients.
//!
//! For the same reason, a few very long replies must not keep out those of a modest size. So these may always take a
//! quarter of the limit, even if the others have taken all of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

use bellwether_base::error::{Error, Result};
use bellwether_store::RangeRead;

/// The bytes of each body or reply that are not counted. 4,096 concurrent requests with this size hold 64 MiB.
pub const SMALL_BYTES: usize = 16 * 1024;
/// The most that counts as modest, such as a folder of a thousand keys. In a small budget, it is less.
const MODEST_BYTES: usize = 256 * 1024;
/// Held bytes are sent, or their connections are closed, within seconds to two minutes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The time between two looks for room. In a queue, a stream whose client has stopped reading could hold up all others.
pub(crate) const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A limit of the bytes that may be held at once. All clones share it.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    max: usize,
    held: AtomicUsize,
    /// The part of `held` that modest reservations have.
    modest: AtomicUsize,
    /// Each request that waits for room has a clone.
    waiters: Arc<()>,
}

/// Bytes that are reserved from a budget. Dropping the reservation returns them.
pub struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Counts { max, ..Counts::default() }))
    }

    pub fn empty_reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    /// Counts bytes that exist already, even beyond the limit.
    pub fn charge(&self, bytes: usize) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.resize(bytes);
        reservation
    }

    /// Like [`Budget::charge`], until the last part of these bytes has been sent.
    pub fn count(&self, bytes: Bytes) -> Bytes {
        if bytes.len() <= SMALL_BYTES {
            return bytes;
        }
        Arc::new(self.charge(bytes.len())).keep_with(bytes)
    }

    pub fn is_exceeded(&self) -> bool {
        self.0.held.load(Ordering::Relaxed) > self.0.max
    }

    pub fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.0.waiters) > 1
    }

    pub fn has_room_for(&self, bytes: usize) -> bool {
        let is_modest = || self.is_modest(bytes) && self.0.modest.load(Ordering::Relaxed) <= self.0.max / 4;
        bytes <= SMALL_BYTES || !self.is_exceeded() || is_modest()
    }

    /// Waits until these bytes may be charged. They must be charged without another wait, or any number of requests
    /// could find the same room.
    pub async fn room_for(&self, bytes: usize) {
        while !self.has_room_for(bytes) {
            // On the heap, because otherwise every request would carry a timer.
            Box::pin(self.wait()).await;
        }
    }

    /// Waits until the next look for room.
    pub(crate) async fn wait(&self) {
        let _waiter = self.0.waiters.clone();
        tokio::time::sleep(ROOM_CHECK_INTERVAL).await;
    }

    /// The room that the next step of this read must wait for. It is only measured while the budget is exceeded.
    pub fn needed_by(&self, read: &RangeRead) -> usize {
        let mut bytes = 0;
        if self.is_exceeded()
            && let Some(mut fork) = read.fork()
        {
            // The read itself reports an error.
            let _ = fork.measure(|kv, value_bytes| bytes += size_of_val(&kv) + kv.key.len() + value_bytes);
        }
        bytes
    }

    fn is_modest(&self, bytes: usize) -> bool {
        bytes <= MODEST_BYTES.min(self.0.max / 64)
    }
}

impl Reservation {
    /// Grows the reservation until it covers `bytes`. If it is the only reservation, it may exceed the budget, because
    /// otherwise a long reply could never be sent.
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        if bytes <= self.bytes.max(SMALL_BYTES) {
            return Ok(());
        }
        self.resize(bytes);
        let Counts { max, held, .. } = &*self.budget.0;
        if self.budget.has_room_for(bytes) || held.load(Ordering::Relaxed) == bytes - SMALL_BYTES {
            return Ok(());
        }
        let why = format!("requests and replies already take {max} bytes of memory");
        Err(Error::Overloaded { why, retry_after: RETRY_AFTER })
    }

    /// Returns the same bytes, which keep this reservation for as long as any part of them exists.
    pub fn keep_with(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes { bytes, _reservation: self })
    }

    /// Changes the size, even beyond the limit.
    fn resize(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before.max(bytes) <= SMALL_BYTES {
            return;
        }

        let (budget, counted) = (&self.budget, |bytes: usize| bytes.saturating_sub(SMALL_BYTES));
        let modest = |bytes| if budget.is_modest(bytes) { counted(bytes) } else { 0 };
        // A sum that wraps around is a subtraction.
        budget.0.held.fetch_add(counted(bytes).wrapping_sub(counted(before)), Ordering::Relaxed);
        budget.0.modest.fetch_add(modest(bytes).wrapping_sub(modest(before)), Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

struct CountedBytes {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_grows_as_bytes_arrive() {
        let budget = Budget::new(1000);
        let held = || budget.0.held.load(Ordering::Relaxed);
        let mut reservation = budget.empty_reservation();
        reservation.grow_to(SMALL_BYTES).expect("free");
        assert_eq!(held(), 0);
        reservation.grow_to(SMALL_BYTES + 400).expect("fits");
        reservation.grow_to(SMALL_BYTES + 900).expect("fits");
        assert_eq!(held(), 900);
        let mut other = budget.empty_reservation();
        assert!(other.grow_to(SMALL_BYTES + 101).is_err());
        drop((reservation, other));
        assert_eq!(held(), 0);
        budget.empty_reservation().grow_to(SMALL_BYTES + 1001).expect("alone");
    }

    #[test]
    fn long_replies_leave_room_for_some_modest_ones() {
        const MAX: usize = 64 << 20;
        let budget = Budget::new(MAX);
        let _long = budget.charge(10 * MAX);
        assert!(!budget.has_room_for(MODEST_BYTES + 1));

        let modest = || budget.has_room_for(MODEST_BYTES).then(|| budget.charge(MODEST_BYTES));
        let mut held: Vec<_> = std::iter::from_fn(modest).take(1000).collect();
        assert_eq!(held.len(), MAX / 4 / (MODEST_BYTES - SMALL_BYTES) + 1);
        assert!(held[0].grow_to(MODEST_BYTES + 1).is_err());
        assert!(budget.has_room_for(MODEST_BYTES), "it no longer counts as modest");
    }

    #[tokio::test(start_paused = true)]
    async fn there_is_room_once_the_last_part_of_the_bytes_is_gone() {
        let budget = Budget::new(1000);
        let has_room =
            async || tokio::time::timeout(Duration::from_secs(60), budget.room_for(usize::MAX)).await.is_ok();
        let _short = budget.count(vec![0; SMALL_BYTES].into());
        assert!(has_room().await);

        let last_part = budget.count(vec![0; SMALL_BYTES + 1001].into()).slice(SMALL_BYTES..);
        assert!(!has_room().await);
        drop(last_part);
        assert!(has_room().await);
    }
}
