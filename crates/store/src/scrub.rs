//! Verifies the pages that nobody reads. Otherwise the damage of one replica could wait until the others have some, too.

use std::io;
use std::sync::Arc;

use super::state::SharedStore;
use super::verified::bytes_of;

/// One pass over the table's file. The caller sets the pace.
pub struct Scrub {
    pub(super) shared: Arc<SharedStore>,
    /// The first page of the next step.
    pub(super) next_page: usize,
}

impl Scrub {
    /// Reads some pages from the disk. Returns their size in bytes, or `None` at the end. An error is
    /// [damage](super::Store::damage_found).
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        // No view is held, because it would keep redb from reusing pages. If a new table has replaced the old one,
        // the pass simply continues there.
        let file = self.shared.state.read().view.file.clone();
        let pages = file.scrub(self.next_page).map_err(|error| self.shared.damage.note(error))?;
        Ok(pages.inspect(|pages| self.next_page = pages.end).as_ref().map(bytes_of))
    }
}
