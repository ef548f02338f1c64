//! Reads each change from the store once and hands it to the groups of watchers.

use std::time::Duration;

use hashbrown::HashMap;
use tokio::sync::watch;

use super::event::Encoded;
use super::previous::{self, Previous};
use super::state::WatchState;
use super::{Hub, WatchEndReason};
use bellwether_base::types::LogId;
use bellwether_store::{Change, HistoryPage, HistoryReader, HistoryRow, KeyValue, ReadError};

/// The time between two checks whether the alarm of this node was lifted.
const ALARM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Hub {
    /// Follows the applied log entries until the node stops. Without watches, the feed sleeps. While `is_healthy`
    /// returns false, the node's state cannot be trusted, and all watches end.
    pub async fn feed(&self, mut applied: watch::Receiver<Option<LogId>>, is_healthy: impl Fn() -> bool) {
        let wanted = self.inner.state.lock().wanted();
        loop {
            if self.inner.state.lock().is_idle() {
                wanted.notified().await;
            }
            applied.mark_unchanged();
            while is_healthy() && self.feed_page() {
                tokio::task::yield_now().await;
            }
            let (_, oldest) = self.inner.store.revisions();
            self.inner.compacted.send_if_modified(|known| std::mem::replace(known, oldest) != oldest);
            if !is_healthy() {
                self.end(WatchEndReason::StateDiffers);
                while !is_healthy() {
                    if applied.has_changed().is_err() {
                        return;
                    }
                    tokio::time::sleep(ALARM_CHECK_INTERVAL).await;
                }
                self.inner.state.lock().resume();
                continue;
            }
            if applied.changed().await.is_err() {
                return self.end(WatchEndReason::Stopping);
            }
        }
    }

    /// Hands out one page of new changes. Returns true if there may be more.
    pub(super) fn feed_page(&self) -> bool {
        let Some(reader) = self.inner.state.lock().reader() else { return false };
        match self.feed_from(reader) {
            Ok(more) => more,
            // A snapshot replaced the store, and the next changes are missing from it, or their previous
            // values are too large. The watchers read from the store, and learn there whether that concerns them.
            Err(ReadError::Compacted { .. }) => {
                let mut state = self.inner.state.lock();
                let present = self.inner.store.follow();
                state.fall_back_to_store(present.revision());
                state.reached(present);
                true
            }
            Err(error) => {
                tracing::error!(%error, "watchers cannot be served");
                self.end(WatchEndReason::Stopping);
                false
            }
        }
    }

    fn feed_from(&self, mut reader: HistoryReader) -> Result<bool, ReadError> {
        let mut page = reader.read(self.inner.limits.feed_page)?;
        if page.upto <= reader.revision() {
            return Ok(false);
        }
        let previous = self.previous_of(&reader, &mut page)?;
        let upto = page.upto;
        let mut state = self.inner.state.lock();
        PageDispatch { reader: &reader, page, previous }.dispatch(&mut state)?;
        reader.move_to(upto);
        state.reached(reader);
        Ok(true)
    }

    /// Reads the values that the page's changes replaced, for changes with a watcher that wants them. Shortens
    /// the page if they are large.
    fn previous_of(&self, reader: &HistoryReader, page: &mut HistoryPage) -> Result<Replaced, ReadError> {
        let wanted: Vec<(usize, &HistoryRow)> = {
            let state = self.inner.state.lock();
            if !state.subjects().any_with_previous() {
                return Ok(Replaced::new());
            }
            let rows = page.rows.iter().enumerate();
            rows.filter(|(_, row)| state.wants_previous(&row.change)).collect()
        };
        let rows: Vec<&HistoryRow> = wanted.iter().map(|(_, row)| *row).collect();
        let limits = &self.inner.limits;
        let Previous { values, cut } =
            previous::read(&rows, limits.feed_page.bytes, limits.previous_bytes, |rows| {
                reader.replaced(rows)
            })?;
        let replaced = wanted.iter().map(|(place, _)| *place).zip(values).collect();

        if let Some(upto) = cut {
            page.rows.retain(|row| row.change.revision() <= upto);
            page.upto = upto;
        }
        Ok(replaced)
    }
}

impl WatchState {
    fn wants_previous(&self, change: &Change) -> bool {
        let mut found = Vec::new();
        self.subjects().find(change.key(), &mut found);
        found.into_iter().any(|group| self.subject(group).previous)
    }
}

/// Replaced values, by the position of the change in its page.
type Replaced = HashMap<usize, Option<KeyValue>>;

/// One page that is being dispatched to the groups.
struct PageDispatch<'a> {
    /// The reader that read the page.
    reader: &'a HistoryReader,
    page: HistoryPage,
    previous: Replaced,
}

impl PageDispatch<'_> {
    fn dispatch(&self, state: &mut WatchState) -> Result<(), ReadError> {
        // Groups in the order in which the page first has a change for them. The order is the same
        // in every run.
        let mut touched = Vec::new();
        let mut shares: HashMap<usize, Vec<Encoded>> = HashMap::new();
        let mut found = Vec::new();
        for (place, row) in self.page.rows.iter().enumerate() {
            if row.change.revision() <= state.revision() {
                continue;
            }
            found.clear();
            state.subjects().find(row.change.key(), &mut found);
            let mut encodings = Encodings { plain: None, full: None };
            for group in found.iter().copied() {
                let subject = state.subject(group);
                if !subject.wants(&row.change) {
                    continue;
                }
                let share = shares.entry(group).or_insert_with(|| {
                    touched.push(group);
                    Vec::new()
                });
                share.push(if subject.previous {
                    encodings.full(&row.change, || self.previous_at(place))?
                } else {
                    encodings.plain(&row.change)
                });
            }
        }
        for group in touched {
            state.push_events(group, shares.remove(&group).unwrap_or_default());
        }
        Ok(())
    }

    fn previous_at(&self, place: usize) -> Result<Option<KeyValue>, ReadError> {
        match self.previous.get(&place) {
            Some(previous) => Ok(previous.clone()),
            // A watcher that wants replaced values was created after they were read for this page.
            None => Ok(self.reader.replaced(&[&self.page.rows[place]])?.pop().flatten()),
        }
    }
}

/// The two encodings of a change, each made when it is first needed.
struct Encodings {
    plain: Option<Encoded>,
    full: Option<Encoded>,
}

impl Encodings {
    fn plain(&mut self, change: &Change) -> Encoded {
        self.plain.get_or_insert_with(|| Encoded::new(change, None)).clone()
    }

    /// The event with the value that the change replaced.
    fn full(
        &mut self,
        change: &Change,
        previous: impl FnOnce() -> Result<Option<KeyValue>, ReadError>,
    ) -> Result<Encoded, ReadError> {
        if let Some(event) = &self.full {
            return Ok(event.clone());
        }
        Ok(self.full.insert(Encoded::new(change, previous()?)).clone())
    }
}
