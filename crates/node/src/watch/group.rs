//! Watchers of the same subject, and the events that some of them have not taken yet.
//!
//! A group keeps each event once, whatever the number of watchers; a watcher is only a position in
//! these events. When the window is full, the oldest events are dropped. The group has no events up
//! to and including its `floor`: a watcher that still needs one of them must read the store.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use super::event::Encoded;
use super::subject::Subject;
use bellwether_base::types::Revision;

pub(crate) struct Group {
    pub subject: Arc<Subject>,
    /// Keys in the hub's list of watchers.
    pub watchers: Vec<usize>,
    /// Number of watchers that have events to take, from this group or, if they are slow, from the store.
    pub behind: usize,
    /// `events` has all events of this subject after this revision, up to the hub's revision.
    pub floor: Revision,
    events: VecDeque<Encoded>,
    bytes: usize,
}

impl Group {
    pub(crate) fn new(subject: Arc<Subject>, floor: Revision) -> Self {
        // Most groups have one watcher.
        let (watchers, events) = (Vec::with_capacity(1), VecDeque::new());
        Self { subject, watchers, behind: 0, floor, events, bytes: 0 }
    }

    /// The memory use of the events, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of events.
    pub(crate) fn len(&self) -> usize {
        self.events.len()
    }

    pub(crate) fn push(&mut self, event: Encoded) {
        self.bytes += event.cost();
        self.events.push_back(event);
    }

    /// Drops the events up to and including this revision.
    pub(crate) fn forget(&mut self, upto: Revision) {
        while self.events.front().is_some_and(|event| event.revision <= upto) {
            self.bytes -= self.events.pop_front().map_or(0, |event| event.cost());
        }
        self.floor = self.floor.max(upto);
        if self.events.is_empty() {
            // Release the memory that a burst of events took.
            self.events = VecDeque::new();
        }
    }

    /// Returns the events from revision `from` on, in whole revisions, until they have `most` bytes
    /// or more. If events are left, also returns the last revision that was taken.
    pub(crate) fn take(&self, from: Revision, most: usize) -> (Vec<Bytes>, Option<Revision>) {
        let start = self.events.partition_point(|event| event.revision < from);
        let (mut taken, mut bytes, mut last) = (Vec::new(), 0, None);
        for event in self.events.range(start..) {
            if bytes >= most && last != Some(event.revision) {
                return (taken, last);
            }
            bytes += event.bytes.len();
            last = Some(event.revision);
            taken.push(event.bytes.clone());
        }
        (taken, None)
    }
}
