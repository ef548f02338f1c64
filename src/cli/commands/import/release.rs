//! Holds back the changes of an import for as long as they fit into one revision.

use bellwether_base::limits::{MAX_RELEASE_BYTES, MAX_RELEASE_KEYS};

use super::writes::Change;

#[derive(Default)]
pub(crate) struct Release {
    changes: Vec<Change>,
    /// Like `bytes`, it includes the changes that have left, so an import that was too large once stays so.
    keys: usize,
    bytes: usize,
}

impl Release {
    /// Whether all changes so far fit.
    pub(super) fn fits(&self) -> bool {
        self.keys <= MAX_RELEASE_KEYS && self.bytes <= MAX_RELEASE_BYTES
    }

    /// Returns the changes that must be written now: none, or else all that were held back, too.
    pub(super) fn add(&mut self, changes: Vec<Change>) -> Vec<Change> {
        self.keys += changes.len();
        self.bytes += changes.iter().map(Change::bytes).sum::<usize>();
        self.changes.extend(changes);
        if self.fits() { Vec::new() } else { self.take() }
    }

    pub(super) fn take(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }
}
