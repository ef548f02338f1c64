//! Verifies the pages that no request reads. Otherwise corruption on one replica could stay latent until the other
//! replicas are corrupt too.

use std::io;
use std::sync::Arc;

use crate::Store;
use crate::database::bytes_of;
use crate::state::SharedStore;

impl Store {
    /// The first sign that the database cannot be trusted. From then on, nothing is flushed, and whatever needs the
    /// database's file fails. Entries that do not need it are still applied, so that the node can transfer
    /// leadership gracefully.
    pub fn corruption_found(&self) -> Option<String> {
        self.inner.shared.corruption.get()
    }

    /// Returns as soon as [`Store::corruption_found`] has a result.
    pub async fn until_corrupt(&self) -> String {
        self.inner.shared.corruption.wait().await
    }

    /// Records corruption if there are unflushed changes and another file was copied over the database. The flush
    /// would notice that, too, but may be seconds away. Blocks on the disk.
    pub fn verify_header(&self) {
        let shared = &self.inner.shared;
        let state = shared.state.read();
        if state.tail.is_empty() {
            return;
        }
        let file = state.view.file.clone();
        // Writes must not wait for the disk.
        drop(state);

        if let Err(error) = file.verify_header() {
            shared.corruption.record(error);
        }
    }

    /// Begins a pass that verifies the whole file of the database.
    pub fn scrub(&self) -> Scrub {
        Scrub { shared: self.inner.shared.clone(), next_page: 0 }
    }
}

/// One pass over the database's file. The caller sets the pace.
pub struct Scrub {
    shared: Arc<SharedStore>,
    /// The first page of the next step.
    next_page: usize,
}

impl Scrub {
    /// Reads some pages from the disk. Returns their size in bytes, or `None` at the end. An error means
    /// [corruption](Store::corruption_found).
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        // No view is held, because it would keep redb from reusing pages. If a new database has replaced the old one,
        // the pass simply continues there.
        let file = self.shared.state.read().view.file.clone();
        let pages = file.scrub(self.next_page).map_err(|error| self.shared.corruption.record(error))?;
        Ok(pages.inspect(|pages| self.next_page = pages.end).as_ref().map(bytes_of))
    }
}
