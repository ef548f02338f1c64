//! The counters that all clients of one load share.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use hdrhistogram::Histogram;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::load::Extent;
use crate::probe::latencies;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Warmup,
    Window,
    Over,
}

/// The result of a request that got a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestResult {
    Done,
    /// A read that found nothing.
    Missing,
    /// A compare-and-swap that lost against another client.
    Lost,
}

/// Permission to send one request.
#[derive(Clone, Copy)]
pub(crate) struct Ticket {
    in_window: bool,
}

pub(crate) struct Tally {
    phase: Cell<Phase>,
    /// The number of requests that may still begin in the window.
    left: Cell<u64>,
    /// The number of requests that began in the window and must end before it does. `None` if the window ends
    /// by time.
    outstanding: Cell<Option<u64>>,
    over: Notify,
    pub latencies: RefCell<Histogram<u64>>,
    pub operations: Cell<u64>,
    pub errors: Cell<u64>,
    pub missing: Cell<u64>,
    pub lost: Cell<u64>,
    /// Requests that have been sent and have no response yet, including those of the warm-up.
    pub in_flight: Cell<u64>,
    pub first_error: RefCell<Option<String>>,
    /// The time of the last successful response in the window, or the time at which the window opened.
    responded_at: Cell<Option<Instant>>,
    longest_gap: Cell<Duration>,
}

impl Tally {
    pub(crate) fn new(extent: Extent) -> Result<Rc<Self>> {
        let (left, outstanding) = match extent {
            Extent::Time(_) => (u64::MAX, None),
            Extent::Requests(count) => (count, Some(count)),
        };
        Ok(Rc::new(Self {
            phase: Cell::new(Phase::Warmup),
            left: Cell::new(left),
            outstanding: Cell::new(outstanding),
            over: Notify::new(),
            latencies: RefCell::new(latencies()?),
            operations: Cell::default(),
            errors: Cell::default(),
            missing: Cell::default(),
            lost: Cell::default(),
            in_flight: Cell::default(),
            first_error: RefCell::default(),
            responded_at: Cell::default(),
            longest_gap: Cell::default(),
        }))
    }

    pub(crate) fn open_window(&self) {
        self.responded_at.set(Some(Instant::now()));
        self.phase.set(Phase::Window);
    }

    pub(crate) fn close_window(&self) {
        self.note_response(Instant::now());
        self.phase.set(Phase::Over);
    }

    /// The longest time in the window without a successful response.
    pub(crate) fn longest_gap(&self) -> Duration {
        self.longest_gap.get()
    }

    fn note_response(&self, now: Instant) {
        let gap = self.responded_at.replace(Some(now)).map(|last| now - last);
        self.longest_gap.set(self.longest_gap.get().max(gap.unwrap_or_default()));
    }

    pub(crate) fn is_open(&self) -> bool {
        self.phase.get() == Phase::Window
    }

    /// Returns when all requests of the window have ended. Never returns if the window ends by time.
    pub(crate) async fn all_ended(&self) {
        self.over.notified().await;
    }

    /// The number of the window's requests that have not ended yet.
    pub(crate) fn outstanding(&self) -> Option<u64> {
        self.outstanding.get()
    }

    /// Returns `None` when no more requests are needed.
    pub(crate) fn begin(&self) -> Option<Ticket> {
        let in_window = match self.phase.get() {
            Phase::Warmup => false,
            Phase::Window if self.left.get() > 0 => {
                self.left.set(self.left.get() - 1);
                true
            }
            Phase::Window | Phase::Over => return None,
        };
        bump(&self.in_flight, 1);
        Some(Ticket { in_window })
    }

    /// Counts a request that ended at `now`, inside the window. If the window ends by requests, counts only
    /// those that also began in the window.
    pub(crate) fn end(&self, ticket: Ticket, since: Instant, now: Instant, response: &Result<RequestResult>) {
        self.in_flight.set(self.in_flight.get() - 1);
        if !self.is_open() || (self.outstanding.get().is_some() && !ticket.in_window) {
            return;
        }
        match response {
            Ok(RequestResult::Lost) => bump(&self.lost, 1),
            Ok(response) => {
                bump(&self.operations, 1);
                bump(&self.missing, u64::from(*response == RequestResult::Missing));
                self.record(since, now);
            }
            Err(error) => self.fail(error),
        }
        if let Some(outstanding) = self.outstanding.get() {
            self.outstanding.set(Some(outstanding - 1));
            if outstanding == 1 {
                self.over.notify_one();
            }
        }
    }

    pub(crate) fn record(&self, since: Instant, now: Instant) {
        self.note_response(now);
        let took = now.saturating_duration_since(since).as_micros();
        let took = u64::try_from(took).unwrap_or(u64::MAX);
        self.latencies.borrow_mut().saturating_record(took.max(1));
    }

    /// Adds the errors of another tally.
    pub(crate) fn take_failures(&self, other: &Self) {
        bump(&self.errors, other.errors.get());
        let mut first = self.first_error.borrow_mut();
        *first = first.take().or_else(|| other.first_error.borrow().clone());
    }

    pub(crate) fn fail(&self, error: &anyhow::Error) {
        bump(&self.errors, 1);
        self.first_error.borrow_mut().get_or_insert_with(|| format!("{error:#}"));
    }
}

pub(crate) fn bump(counter: &Cell<u64>, by: u64) {
    counter.set(counter.get() + by);
}
