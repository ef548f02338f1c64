//! Counts the bytes that clients make a node hold, such as replies that they have not read.
//!
//! The first [`SMALL_BYTES`] of each are not counted. The limits of connections and of concurrent requests already bound
//! them, and a client that hoards memory must not keep out the small requests of other clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;

use bellwether_base::error::{Error, Result};
use bellwether_store::RangeRead;

/// The bytes of each body or reply that are not counted. 4,096 concurrent requests with this size hold 64 MiB.
pub const SMALL_BYTES: usize = 16 * 1024;
/// Held bytes are sent, or their connections are closed, within seconds to two minutes.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The time between two looks for room. In a queue, a stream whose client has stopped reading could hold up all others.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A limit of the bytes that may be held at once. All clones share it.
#[derive(Clone, Debug)]
pub struct Budget {
    held: Arc<AtomicUsize>,
    max: usize,
}

/// Bytes that are reserved from a budget. Dropping the reservation returns them.
pub struct Reservation {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    pub fn new(max: usize) -> Self {
        Self { held: Arc::default(), max }
    }

    pub fn empty_reservation(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    /// Counts bytes that exist already, even beyond the limit.
    pub fn charge(&self, bytes: usize) -> Reservation {
        let mut reservation = self.empty_reservation();
        reservation.take(bytes.saturating_sub(SMALL_BYTES));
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
        self.held.load(Ordering::Relaxed) > self.max
    }

    /// Waits until more bytes may be charged. They must be charged without another wait, or any number of requests could
    /// find the same room.
    pub async fn room(&self) {
        while self.is_exceeded() {
            // On the heap, because otherwise every request would carry a timer.
            Box::pin(tokio::time::sleep(ROOM_CHECK_INTERVAL)).await;
        }
    }

    /// Whether the next step of this read must wait for [`Budget::room`]. A short step never does.
    pub fn holds_up(&self, read: &RangeRead) -> bool {
        let is_long = |mut fork: RangeRead| {
            let mut bytes = 0;
            // The read itself reports an error.
            let _ = fork.measure(|kv, value_bytes| bytes += size_of_val(&kv) + kv.key.len() + value_bytes);
            bytes > SMALL_BYTES
        };
        self.is_exceeded() && read.fork().is_some_and(is_long)
    }
}

impl Reservation {
    /// Grows the reservation until it covers `bytes`. If it is the only reservation, it may exceed the budget, because
    /// otherwise a long reply could never be sent.
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        let more = bytes.saturating_sub(SMALL_BYTES).saturating_sub(self.bytes);
        if more == 0 {
            return Ok(());
        }
        let held = self.take(more);
        if held <= self.budget.max || held == self.bytes {
            return Ok(());
        }
        let why = format!("requests and replies already take {} bytes of memory", self.budget.max);
        Err(Error::Overloaded { why, retry_after: RETRY_AFTER })
    }

    /// Returns the same bytes, which keep this reservation for as long as any part of them exists.
    pub fn keep_with(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(CountedBytes { bytes, _reservation: self })
    }

    /// Adds `more` bytes to the reservation, even beyond the limit. Returns the total of all reservations.
    fn take(&mut self, more: usize) -> usize {
        self.bytes += more;
        self.budget.held.fetch_add(more, Ordering::Relaxed) + more
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.held.fetch_sub(self.bytes, Ordering::Relaxed);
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
        let held = || budget.held.load(Ordering::Relaxed);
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

    #[tokio::test(start_paused = true)]
    async fn there_is_room_once_the_last_part_of_the_bytes_is_gone() {
        let budget = Budget::new(1000);
        let has_room = async || tokio::time::timeout(Duration::from_secs(60), budget.room()).await.is_ok();
        let _short = budget.count(vec![0; SMALL_BYTES].into());
        assert!(has_room().await);

        let last_part = budget.count(vec![0; SMALL_BYTES + 1001].into()).slice(SMALL_BYTES..);
        assert!(!has_room().await);
        drop(last_part);
        assert!(has_room().await);
    }
}
