//! Range queries of readers. A query reads all its rows at the same revision, in steps, no matter
//! how long it takes.
//!
//! The reader pins its revision (`pins`), so that compaction leaves the rows of that revision. Each
//! step holds the state's lock once, for some tens of microseconds, and reads its rows without the
//! lock. Between two steps the reader holds only the pin. So a slow reader, or one that reads a
//! lot, delays no other request.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;

use super::scan::Scan;
use crate::Store;
use crate::database::View;
use crate::model::{KeyRange, KeyValue, RangeQuery, RangeResult, ReadError};
use crate::state::{Pin, SharedStore, StoreState};
use bellwether_base::types::Revision;

/// Decides when a long read may take its next step.
pub trait Pace: Sync {
    fn next_step(&self) -> impl Future<Output = ()> + Send;
}

/// Takes one step directly after the other.
pub(crate) struct Unpaced;

impl Pace for Unpaced {
    async fn next_step(&self) {}
}

/// A range query in progress. All its rows are from one revision of the store.
pub struct RangeRead {
    shared: Arc<SharedStore>,
    scan: Scan,
    /// The store's revision when the query began.
    revision: Revision,
    /// The view from which the first rows are read.
    first_view: Option<Arc<View>>,
    /// `None` for a single key, because the first step finds it.
    pin: Option<Arc<Pin>>,
    /// Compaction ends this read instead of waiting for it.
    gives_way: bool,
    /// How many snapshots had been installed.
    installs: u64,
    /// See [`RangeRead::holding`].
    _guard: Option<Box<dyn Send + Sync>>,
}

impl Store {
    /// Reads all rows of a range at once, for short ranges. Use [`Store::begin_range`] for ranges
    /// that may be long.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeResult, ReadError> {
        let waited = || Err(ReadError::Failed("an unpaced read did not complete immediately".to_owned()));
        self.begin_range(query.clone())?.collect(&Unpaced).now_or_never().unwrap_or_else(waited)
    }

    /// Begins to read a range at one revision. The caller reads the rows in steps.
    pub fn begin_range(&self, query: RangeQuery) -> Result<RangeRead, ReadError> {
        let shared = &self.inner.shared;
        let state = shared.state.read();
        let at = state.readable(query.at)?;
        Ok(RangeRead::new(shared, &state, query, at))
    }
}

impl RangeRead {
    /// Begins a query at revision `at`, which must be readable.
    pub(super) fn new(
        shared: &Arc<SharedStore>,
        state: &StoreState,
        query: RangeQuery,
        at: Revision,
    ) -> Self {
        let is_one = matches!(query.range, KeyRange::One(_));
        let mut scan = Scan::new(state, query, at);
        let pin = (!is_one).then(|| Arc::new(Pin::new(shared, at)));
        scan.search_index(state);
        Self {
            shared: shared.clone(),
            scan,
            revision: state.visible,
            first_view: Some(state.view.clone()),
            pin,
            gives_way: false,
            installs: shared.installs.load(Ordering::Acquire),
            _guard: None,
        }
    }

    /// Keeps `guard` until this read is dropped, so that its owner learns when the read has ended.
    #[must_use]
    pub fn holding(mut self, guard: Box<dyn Send + Sync>) -> Self {
        self._guard = Some(guard);
        self
    }

    /// A second read that continues from the same place. `None` if the rows are sorted, because
    /// they are in memory anyway.
    pub fn fork(&self) -> Option<Self> {
        Some(Self {
            _guard: None,
            shared: self.shared.clone(),
            scan: self.scan.fork()?,
            revision: self.revision,
            first_view: self.first_view.clone(),
            pin: self.pin.clone(),
            gives_way: self.gives_way,
            installs: self.installs,
        })
    }

    /// Releases the pin, so that a compaction aborts this read instead of waiting for it. Use it for a reader that
    /// may take arbitrarily long and can handle that error.
    pub fn give_way(&mut self) {
        self.gives_way = self.pin.take().is_some();
    }

    /// From now on rows are only counted, where the count is not known yet.
    pub fn only_count(&mut self) {
        self.scan.only_count();
    }

    /// The store's revision when the query began.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Reads some rows, in order. Returns false after the last ones. A step may have no rows.
    pub fn step(&mut self, mut take: impl FnMut(KeyValue)) -> Result<bool, ReadError> {
        self.step_with(|scan, view| scan.read(view, &mut take))
    }

    /// Like [`RangeRead::step`], but `take` gets each row with an empty value, and the length of its value. That
    /// seldom needs the database. Only for a read that has a [`RangeRead::fork`].
    pub fn measure(&mut self, mut take: impl FnMut(KeyValue, usize)) -> Result<bool, ReadError> {
        self.step_with(|scan, view| scan.measure(view, &mut take))
    }

    fn step_with(
        &mut self,
        read: impl FnOnce(&mut Scan, &View) -> io::Result<()>,
    ) -> Result<bool, ReadError> {
        let view = match self.first_view.take() {
            Some(view) => view,
            None => self.search_index()?,
        };
        read(&mut self.scan, &view)?;
        if self.pin.is_none() && !self.gives_way {
            // The next step, if there is one, must find what this one left.
            self.first_view = Some(view);
        }
        Ok(!self.scan.has_ended())
    }

    fn search_index(&mut self) -> Result<Arc<View>, ReadError> {
        let state = self.shared.state.read();
        // A snapshot from another member may have replaced the database without the pinned rows.
        let is_replaced = self.installs != self.shared.installs.load(Ordering::Acquire);
        if (is_replaced || self.gives_way) && self.scan.at() < state.compacted {
            return Err(ReadError::Compacted { oldest: state.compacted });
        }
        if self.scan.needs_search() {
            self.scan.search_index(&state);
        }
        Ok(state.view.clone())
    }

    /// The number of keys in the range, and whether the limit left out any rows. Correct only after
    /// the last step.
    pub fn summary(&self) -> (usize, bool) {
        (self.scan.count(), self.scan.more())
    }

    /// Takes all steps, and collects the rows into one result.
    pub async fn collect(mut self, pace: &impl Pace) -> Result<RangeResult, ReadError> {
        let mut kvs = Vec::new();
        while self.step(|kv| kvs.push(kv))? {
            pace.next_step().await;
        }
        let (count, more) = self.summary();
        Ok(RangeResult { kvs, count, more, revision: self.revision })
    }
}
