//! Answers the bandwidth probes of Go's gRPC clients only when the answer can matter.
//!
//! Such a client sends a PING whenever data arrives and no such PING is unanswered. It counts the bytes until the
//! answer, and widens its window if they fill most of it. With small replies this never happens, but each request
//! costs both sides another write, another read and another wake-up.
//!
//! So a probe that follows the last one soon, and after few bytes, is held back. Meanwhile the client sends no other:
//!
//! ```text
//! reply, probe, answer, reply, probe, reply, reply, reply, ... 16 KiB or a second ..., reply, answer
//! ```
//!
//! No timer is needed, because an idle connection gets the server's own ping, and the answer follows that. All other
//! pings, such as those of a client's keep-alive, are answered at once.

use std::time::Duration;

use tokio::time::Instant;

/// The whole frame. gRPC for Go always uses this payload.
pub(crate) const PROBE: [u8; 17] = [0, 0, 8, 6, 0, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
/// The offset of a frame's type, and a type that no specification has. h2 skips such a frame.
const TYPE_AT: usize = 3;
const UNKNOWN_TYPE: u8 = 0xfe;

/// A quarter of the smallest window. A client widens its window after two thirds of it.
const ANSWER_AFTER_BYTES: usize = 16 << 10;
/// A client with fewer requests than one in this time gets every answer at once.
const ANSWER_AFTER: Duration = Duration::from_secs(1);

/// The client uses the time until the acknowledgement as its RTT. It averages its first ten samples, so a late one
/// among them would keep its window small for long. Afterwards, it forgets a late sample within two round trips.
pub(crate) const FIRST_PROBES: usize = 10;

/// The probes of one connection.
#[derive(Default)]
pub(crate) struct Probes {
    state: State,
    answers: usize,
    answered_at: Option<Instant>,
    /// The bytes that were sent since then.
    written: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Answered,
    Held,
    /// The held probe must be handed to h2, which answers it.
    Due,
}

impl Probes {
    /// Hides the frame at the start of `bytes` from h2, if it is a probe that is to be held back.
    pub(crate) fn read(&mut self, bytes: &mut [u8]) {
        if self.state != State::Answered || !bytes.starts_with(&PROBE) {
            return;
        }
        if self.deserves_answer() {
            self.note_answer();
        } else {
            bytes[TYPE_AT] = UNKNOWN_TYPE;
            self.state = State::Held;
        }
    }

    /// Counts bytes that were sent. Returns true if they have made the held probe due.
    pub(crate) fn wrote(&mut self, bytes: usize) -> bool {
        self.written = self.written.saturating_add(bytes);
        let becomes_due = self.state == State::Held && self.deserves_answer();
        if becomes_due {
            self.state = State::Due;
        }
        becomes_due
    }

    /// Returns true if the caller must now hand a [`PROBE`] to h2.
    pub(crate) fn take_due(&mut self) -> bool {
        let is_due = self.state == State::Due;
        if is_due {
            self.note_answer();
        }
        is_due
    }

    fn deserves_answer(&self) -> bool {
        self.answers < FIRST_PROBES
            || self.written >= ANSWER_AFTER_BYTES
            || self.answered_at.is_none_or(|at| at.elapsed() >= ANSWER_AFTER)
    }

    fn note_answer(&mut self) {
        let answers = self.answers.saturating_add(1);
        *self = Self { state: State::Answered, answers, answered_at: Some(Instant::now()), written: 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches_h2(probes: &mut Probes, frame: [u8; 17]) -> bool {
        let mut read = frame;
        probes.read(&mut read);
        read == frame
    }

    fn after_the_first_probes() -> Probes {
        let mut probes = Probes::default();
        assert!((0..FIRST_PROBES).all(|_| reaches_h2(&mut probes, PROBE)));
        probes
    }

    fn holding() -> Probes {
        let mut probes = after_the_first_probes();
        assert!(!reaches_h2(&mut probes, PROBE));
        probes
    }

    #[tokio::test(start_paused = true)]
    async fn a_held_probe_is_due_once_after_many_bytes_or_a_long_time() {
        let mut probes = holding();
        assert!(!probes.wrote(ANSWER_AFTER_BYTES - 1) && !probes.take_due());
        assert!(probes.wrote(1) && probes.take_due());
        assert!(!probes.wrote(ANSWER_AFTER_BYTES) && !probes.take_due());

        let mut probes = holding();
        tokio::time::advance(ANSWER_AFTER).await;
        assert!(probes.wrote(1) && probes.take_due());
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_and_a_rare_request_wait_for_no_answer() {
        let mut probes = after_the_first_probes();
        probes.wrote(ANSWER_AFTER_BYTES);
        assert!(reaches_h2(&mut probes, PROBE));
        tokio::time::advance(ANSWER_AFTER).await;
        assert!(reaches_h2(&mut probes, PROBE));
    }

    #[tokio::test(start_paused = true)]
    async fn only_one_probe_is_held_and_no_other_ping() {
        assert!(reaches_h2(&mut holding(), PROBE));

        let (mut probes, mut keep_alive) = (after_the_first_probes(), PROBE);
        keep_alive[9..].fill(0);
        assert!(reaches_h2(&mut probes, keep_alive));
    }
}
