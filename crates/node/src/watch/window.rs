//! The order in which the groups' events are dropped when they take too much memory.

use std::collections::VecDeque;

use slab::Slab;

use super::group::Group;
use super::limits::Limits;
use bellwether_base::types::Revision;

#[derive(Default)]
pub(crate) struct Window {
    /// Pieces of groups' events, oldest first: the group, and the last revision of the piece.
    /// Pieces whose events are already dropped are skipped.
    pieces: VecDeque<(usize, Revision)>,
    /// The memory use of all groups' events, in bytes. An event that several groups have counts
    /// once for each.
    bytes: usize,
    /// The number of events in all groups.
    events: usize,
}

impl Window {
    pub(crate) fn events(&self) -> usize {
        self.events
    }

    #[cfg(test)]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that a group got `events` more events, up to revision `upto`, which take `bytes` bytes.
    pub(crate) fn added(&mut self, group: usize, upto: Revision, events: usize, bytes: usize) {
        self.events += events;
        self.bytes += bytes;
        self.pieces.push_back((group, upto));
    }

    /// Drops a group's events up to and including this revision.
    pub(crate) fn forget(&mut self, group: &mut Group, upto: Revision) {
        let (events, bytes) = (group.len(), group.bytes());
        group.forget(upto);
        self.events -= events - group.len();
        self.bytes -= bytes - group.bytes();
    }

    /// Drops the oldest events until the rest is within the limits.
    pub(crate) fn fit(&mut self, groups: &mut Slab<Group>, limits: &Limits) {
        while let Some(&(number, upto)) = self.pieces.front() {
            // A new group may have the number of a removed one. Its floor is then at or above the old pieces.
            let group = groups.get_mut(number).filter(|group| group.floor < upto);
            let too_much = self.bytes > limits.window_bytes || self.pieces.len() > limits.window_pieces;
            match group {
                Some(_) if !too_much => return,
                Some(group) => self.forget(group, upto),
                None => {}
            }
            self.pieces.pop_front();
        }
    }
}
