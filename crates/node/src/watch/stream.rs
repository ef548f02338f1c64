//! The watches of one client's stream, and how the stream gets their events.

use std::future::pending;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::{Interval, MissedTickBehavior, interval_at};

use super::event::Encoded;
use super::previous::{self, Previous};
use super::state::{CatchUp, Next};
use super::{CreatedWatch, Delivery, Hub, RefusedWatch, Subject, WatchEndReason, WatchSpec};
use crate::budget::{ROOM_CHECK_INTERVAL, SMALL_BYTES};
use bellwether_base::types::Revision;
use bellwether_store::{HistoryRow, ReadError};

/// Watches that share one stream to a client. Dropping the stream ends them.
pub struct WatchStream {
    hub: Hub,
    number: usize,
    wake: Arc<Notify>,
    /// Runs as soon as a watch of this stream wants progress reports.
    ticks: Option<Interval>,
    /// The last response was long, and others were waiting for room.
    must_give_way: bool,
}

impl WatchStream {
    pub(super) fn new(hub: Hub) -> Result<Self, RefusedWatch> {
        let (number, wake) = hub.inner.state.lock().open_stream()?;
        Ok(Self { hub, number, wake, ticks: None, must_give_way: false })
    }

    pub fn create(&mut self, spec: WatchSpec) -> Result<CreatedWatch, RefusedWatch> {
        if spec.progress {
            self.tick();
        }
        let inner = &self.hub.inner;
        let mut state = inner.state.lock();
        let present = inner.store.follow();
        let revision = present.revision();
        let id = state.create(self.number, spec, present)?;
        Ok(CreatedWatch { id, revision })
    }

    fn tick(&mut self) {
        let period = self.hub.inner.limits.progress_interval;
        let start = || {
            let mut ticks = interval_at(tokio::time::Instant::now() + period, period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        self.ticks.get_or_insert_with(start);
    }

    /// Returns false if the stream has no such watch.
    pub fn cancel(&mut self, id: i64) -> bool {
        self.hub.inner.state.lock().cancel(self.number, id)
    }

    /// `None` if the stream has no such watch.
    pub fn subject(&self, id: i64) -> Option<Arc<Subject>> {
        self.hub.inner.state.lock().subject_of_watch(self.number, id)
    }

    /// Asks for one [`Delivery::Progress`] for all watches of the stream, sent when they have
    /// everything that the store has now.
    pub fn ask_progress(&mut self) {
        let inner = &self.hub.inner;
        let revision = inner.store.revision();
        inner.state.lock().ask_bookmark(self.number, revision);
    }

    /// Like the answer to [`WatchStream::ask_progress`], but at once, and also after the stream has ended.
    pub(crate) fn given_upto(&self) -> Option<Revision> {
        self.hub.inner.state.lock().given_upto(self.number)
    }

    /// The store's revision, for the header of responses that carry no [`Delivery`].
    pub fn revision(&self) -> Revision {
        self.hub.inner.store.revision()
    }

    pub fn compactions(&self) -> tokio::sync::watch::Receiver<Revision> {
        self.hub.inner.compacted.subscribe()
    }

    /// Returns the next message for one of the watches, or for all. Cancel-safe: nothing is lost if
    /// the future is dropped.
    pub async fn next(&mut self) -> Result<Delivery, WatchEndReason> {
        // This stream would always be the first to find the room that its own client has just made.
        if std::mem::take(&mut self.must_give_way) {
            Box::pin(tokio::time::sleep(2 * ROOM_CHECK_INTERVAL)).await;
        }
        loop {
            match self.step()? {
                StreamStep::Deliver(delivery) => {
                    self.must_give_way = self.hub.limits().unread.has_waiters() && is_long(&delivery);
                    return Ok(delivery);
                }
                // The page of history had no event for the watcher. Let other tasks run before the next page.
                StreamStep::Again => tokio::task::yield_now().await,
                StreamStep::NoRoom => Box::pin(self.hub.limits().unread.wait()).await,
                StreamStep::Wait => tokio::select! { biased;
                    () = self.wake.notified() => {}
                    () = ticked(self.ticks.as_mut()) => self.hub.inner.state.lock().tick(self.number),
                },
            }
        }
    }

    pub(super) fn step(&self) -> Result<StreamStep, WatchEndReason> {
        let mut state = self.hub.inner.state.lock();
        if let Some(why) = state.ended() {
            return Err(why);
        }
        let next = state.next(self.number);
        drop(state);
        Ok(match next {
            Next::Deliver(delivery) => StreamStep::Deliver(delivery),
            Next::NoRoom => StreamStep::NoRoom,
            Next::Wait => StreamStep::Wait,
            Next::CatchUp(page) => match self.catch_up(page)? {
                Some(delivery) => StreamStep::Deliver(delivery),
                None => StreamStep::Again,
            },
        })
    }

    /// Reads one page of the store's history for a slow watcher.
    fn catch_up(&self, page: CatchUp) -> Result<Option<Delivery>, WatchEndReason> {
        let inner = &self.hub.inner;
        let read = self.read_page(&page);
        let mut state = inner.state.lock();
        match read {
            Ok((events, upto)) => Ok(state.given(page.watcher, events, upto)),
            Err(ReadError::Compacted { oldest }) => Ok(Some(state.compacted(page.watcher, oldest))),
            // The node is about to end and logs the reason elsewhere.
            Err(ReadError::Failed(_) | ReadError::Future { .. }) => Err(WatchEndReason::Stopping),
        }
    }

    fn read_page(&self, page: &CatchUp) -> Result<(Vec<Bytes>, Revision), ReadError> {
        let inner = &self.hub.inner;
        let history = inner.store.history(page.after, inner.limits.catch_up_page)?;
        let wanted = history.rows.iter().filter(|row| page.subject.wants(&row.change));
        let wanted: Vec<&HistoryRow> = wanted.collect();
        let Previous { values, cut } = match page.subject.previous {
            true => {
                let (page_bytes, max_bytes) = (inner.limits.catch_up_page.bytes, inner.limits.previous_bytes);
                previous::read(&wanted, page_bytes, max_bytes, |rows| inner.store.replaced(rows))?
            }
            false => Previous { values: vec![None; wanted.len()], cut: None },
        };
        let rows = wanted.iter().zip(values);
        let events = rows.map(|(row, previous)| Encoded::new(&row.change, previous).bytes).collect();
        Ok((events, cut.unwrap_or(history.upto)))
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.hub.inner.state.lock().close_stream(self.number);
    }
}

pub(super) enum StreamStep {
    Deliver(Delivery),
    Again,
    NoRoom,
    Wait,
}

fn is_long(delivery: &Delivery) -> bool {
    matches!(delivery, Delivery::Events { events, .. } if events.iter().map(Bytes::len).sum::<usize>() > SMALL_BYTES)
}

async fn ticked(ticks: Option<&mut Interval>) {
    match ticks {
        Some(ticks) => drop(ticks.tick().await),
        None => pending().await,
    }
}
