//! Limits the bytes of a snapshot that are in flight, so that the transfer leaves room for everything else.
//!
//! TCP sends until the queue at the narrowest link overflows. Heartbeats and entries then wait in that queue, or are
//! dropped from it. So the sender may only have as many bytes in flight as arrived within the last one and a half
//! round trips of the empty link. That keeps the link busy and its queue short, much as TCP Vegas does.
//!
//! Example: a link carries 10 MB/s at a round trip of 100 ms, so the window grows to about 1.8 MB. If large
//! writes fill the queue, fewer bytes of the snapshot arrive in that time, and the window shrinks.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The transfer never stops, however busy the link is. At 2.5 MB/s, these bytes queue for 50 ms.
const MIN_WINDOW_BYTES: usize = 128 * 1024;
/// The receiver's HTTP/2 window allows no more.
const MAX_WINDOW_BYTES: usize = 4 * 1024 * 1024;
/// The delay that a transfer may add on a LAN. It is above the noise of a busy CPU.
const MIN_QUEUE: Duration = Duration::from_millis(30);

pub(crate) struct Window {
    /// The shortest round trip so far, which is that of the empty link.
    shortest: Duration,
    in_flight_bytes: usize,
    /// The time and the size of each piece that has arrived lately.
    arrived: VecDeque<(Instant, usize)>,
    /// The sum of the sizes in `arrived`.
    arrived_bytes: usize,
}

impl Window {
    pub(crate) fn new(round_trip: Duration) -> Self {
        Self { shortest: round_trip, in_flight_bytes: 0, arrived: VecDeque::new(), arrived_bytes: 0 }
    }

    pub(crate) fn note_sent(&mut self, bytes: usize) {
        self.in_flight_bytes += bytes;
    }

    pub(crate) fn note_arrived(&mut self, bytes: usize, sent: Instant) {
        let now = Instant::now();
        self.shortest = self.shortest.min(now - sent);
        self.in_flight_bytes -= bytes;
        self.arrived.push_back((now, bytes));
        self.arrived_bytes += bytes;

        let horizon = self.shortest * 3 / 2 + MIN_QUEUE;
        while let Some((_, old_bytes)) = self.arrived.pop_front_if(|(at, _)| now - *at > horizon) {
            self.arrived_bytes -= old_bytes;
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.in_flight_bytes >= self.arrived_bytes.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE_BYTES: usize = 64 * 1024;

    /// Sends for twenty seconds over a link with an endless queue. Returns the share of the link that was
    /// used, and the longest time in its queue.
    async fn transfer(bytes_per_second: f64, round_trip: Duration) -> (f64, Duration) {
        let (mut window, began) = (Window::new(round_trip), Instant::now());
        let piece = Duration::from_secs_f64(PIECE_BYTES as f64 / bytes_per_second);
        let (mut free_at, mut longest, mut pieces) = (began, Duration::ZERO, 0);
        let mut in_flight = VecDeque::new();
        while began.elapsed() < Duration::from_secs(20) {
            while !window.is_full() {
                let now = Instant::now();
                free_at = free_at.max(now) + piece;
                longest = longest.max(free_at - now);
                in_flight.push_back((now, free_at + round_trip));
                window.note_sent(PIECE_BYTES);
            }
            let (sent, answered) = in_flight.pop_front().expect("a full window");
            tokio::time::sleep_until(answered).await;
            window.note_arrived(PIECE_BYTES, sent);
            pieces += 1;
        }
        ((piece * pieces).div_duration_f64(began.elapsed()), longest)
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_fills_the_link_and_not_its_queue() {
        for (bytes_per_second, round_trip_ms) in [(2.5e6, 1), (2.5e6, 40), (2.5e6, 300), (12.5e6, 150)] {
            let round_trip = Duration::from_millis(round_trip_ms);
            let (used, queued) = transfer(bytes_per_second, round_trip).await;
            let summary =
                format!("{bytes_per_second} B/s at {round_trip:?}: {used:.2} used, {queued:?} queued");
            assert!(used > 0.9 && queued < round_trip + Duration::from_millis(100), "{summary}");
        }
    }
}
