//! The hub's state: streams, watchers and groups, under one lock.
//!
//! A watcher is a position in history: `next`, the lowest revision that it has not been given. A
//! watcher is *behind* while its group has events that it has not taken. It then waits in its
//! stream's queue until the stream takes the events for it.
//!
//! Only at that moment [`WatchState::next`] decides where the events come from. It compares two numbers:
//!
//! - `next` is above the group's `floor`: the events are still in the group.
//! - `next` is at or below the `floor`: the watcher is slow and reads a page from the store.
//!
//! So a watcher can change from memory to the store and back without a gap and without a duplicate.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use slab::Slab;
use tokio::sync::Notify;

use super::event::Encoded;
use super::group::Group;
use super::limits::{Limits, MAX_BOOKMARKS};
use super::subject::{Subject, Subjects};
use super::window::Window;
use super::{Delivery, RefusedWatch, WatchEndReason, WatchSpec};
use bellwether_base::metrics::Metrics;
use bellwether_base::types::Revision;
use bellwether_store::HistoryReader;

pub(crate) struct WatchState {
    limits: Limits,
    metrics: Arc<Metrics>,
    /// The groups have been given everything up to this revision.
    revision: Revision,
    /// Continues from `revision`, and protects the changes after it from compaction. `None` while
    /// there are no watchers.
    reader: Option<HistoryReader>,
    subjects: Subjects,
    groups: Slab<Group>,
    watchers: Slab<Watcher>,
    streams: Slab<StreamState>,
    window: Window,
    /// Bytes in the keys of all watches.
    key_bytes: usize,
    /// Streams with bookmarks for a revision that the hub has not reached.
    expecting: Vec<usize>,
    /// Notified when the first watcher arrives.
    wanted: Arc<Notify>,
    ended: Option<WatchEndReason>,
    /// Like `ended`, but independent of it, so that lifting one never lifts the other.
    is_suspended: bool,
}

struct Watcher {
    id: i64,
    stream: usize,
    group: usize,
    /// Its position among the watchers of the group.
    place: usize,
    /// The lowest revision that it has not been given.
    next: Revision,
    behind: bool,
    /// The watcher reads from the store.
    slow: bool,
    /// The client wants to know the revision while there are no events.
    progress: bool,
    /// The watcher has been given nothing since the last tick.
    quiet: bool,
    /// The size of its next response, if that has found no room. Otherwise 0.
    needs_bytes: usize,
}

struct StreamState {
    by_id: BTreeMap<i64, usize>,
    next_id: i64,
    ready: VecDeque<Ready>,
    /// Bookmarks that the client asked for and has not got: those in `ready` and those in `expected`.
    bookmarks: usize,
    expected: Vec<Revision>,
    wake: Arc<Notify>,
}

/// An entry in a stream's queue.
#[derive(PartialEq)]
enum Ready {
    Watcher(usize),
    /// Report this revision, as soon as all watchers of the stream have everything up to it.
    Bookmark(Revision),
    /// Report the revision to a watcher that has had no events.
    Progress(usize),
}

/// The next step of a stream.
pub(crate) enum Next {
    Deliver(Delivery),
    CatchUp(CatchUp),
    /// Only long responses are due, and too many others have not been read.
    NoRoom,
    Wait,
}

/// A page that must be read from the store for a slow watcher.
pub(crate) struct CatchUp {
    pub watcher: usize,
    pub subject: Arc<Subject>,
    pub after: Revision,
}

impl WatchState {
    pub(crate) fn new(limits: Limits, metrics: Arc<Metrics>, revision: Revision) -> Self {
        Self {
            limits,
            metrics,
            revision,
            reader: None,
            subjects: Subjects::default(),
            groups: Slab::new(),
            watchers: Slab::new(),
            streams: Slab::new(),
            window: Window::default(),
            key_bytes: 0,
            expecting: Vec::new(),
            wanted: Arc::default(),
            ended: None,
            is_suspended: false,
        }
    }

    pub(crate) fn wanted(&self) -> Arc<Notify> {
        self.wanted.clone()
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// `None` while there are no watchers.
    pub(crate) fn reader(&self) -> Option<HistoryReader> {
        self.reader.clone()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.watchers.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn window_bytes(&self) -> usize {
        self.window.bytes()
    }

    pub(crate) fn subjects(&self) -> &Subjects {
        &self.subjects
    }

    pub(crate) fn subject(&self, group: usize) -> &Subject {
        &self.groups[group].subject
    }

    pub(crate) fn subject_of_watch(&self, stream: usize, id: i64) -> Option<Arc<Subject>> {
        let watcher = &self.watchers[*self.streams[stream].by_id.get(&id)?];
        Some(self.groups[watcher.group].subject.clone())
    }

    pub(crate) fn ended(&self) -> Option<WatchEndReason> {
        self.ended.or(self.is_suspended.then_some(WatchEndReason::Stopping))
    }

    pub(crate) fn suspend(&mut self, is_suspended: bool) {
        self.is_suspended = is_suspended;
        self.streams.iter().for_each(|(_, stream)| stream.wake.notify_one());
    }

    /// Ends all streams, and new ones until [`WatchState::resume`].
    pub(crate) fn end(&mut self, why: WatchEndReason) {
        self.ended.get_or_insert(why);
        self.streams.iter().for_each(|(_, stream)| stream.wake.notify_one());
    }

    /// Lets clients watch again.
    pub(crate) fn resume(&mut self) {
        self.ended = None;
    }

    pub(crate) fn open_stream(&mut self) -> Result<(usize, Arc<Notify>), RefusedWatch> {
        if self.streams.len() >= self.limits.streams {
            return Err(RefusedWatch::TooManyStreams(self.limits.streams));
        }
        let wake = Arc::new(Notify::new());
        let number = self.streams.insert(StreamState {
            by_id: BTreeMap::new(),
            next_id: 0,
            ready: VecDeque::new(),
            bookmarks: 0,
            expected: Vec::new(),
            wake: wake.clone(),
        });
        self.metrics.watch_streams.inc();
        Ok((number, wake))
    }

    pub(crate) fn close_stream(&mut self, stream: usize) {
        let gone = self.streams.remove(stream);
        gone.by_id.into_values().for_each(|watcher| self.remove_watcher(watcher));
        self.expecting.retain(|other| *other != stream);
        self.metrics.watch_streams.dec();
    }

    /// `present` is the store's current position: a watch without a start begins after it.
    pub(crate) fn create(
        &mut self,
        stream: usize,
        spec: WatchSpec,
        present: HistoryReader,
    ) -> Result<i64, RefusedWatch> {
        let WatchSpec { id, subject, start, progress } = spec;
        if !subject.range.has_keys() {
            return Err(RefusedWatch::NoKeys);
        }
        self.check_room(stream, &subject)?;
        let current = present.revision();
        if self.is_idle() {
            // Without watchers the feed stands still. No watcher needs the changes since then.
            self.revision = current;
            self.reader = Some(present);
            self.wanted.notify_one();
        }
        let id = self.streams[stream].choose_id(id)?;
        let next = start.map_or(current + 1, |start| start.max(1));
        self.key_bytes += subject.bytes();
        let group = self.group(subject.detached());
        let (place, behind, slow) = (self.groups[group].watchers.len(), false, false);
        let watcher =
            Watcher { id, stream, group, place, next, behind, slow, progress, quiet: true, needs_bytes: 0 };
        let number = self.watchers.insert(watcher);
        self.groups[group].watchers.push(number);
        self.streams[stream].by_id.insert(id, number);
        self.metrics.watchers.inc();
        if next <= self.revision {
            self.fall_behind(number);
        }
        Ok(id)
    }

    fn check_room(&self, stream: usize, subject: &Subject) -> Result<(), RefusedWatch> {
        let Limits { watches, watches_per_stream, key_bytes, .. } = self.limits;
        if self.streams[stream].by_id.len() >= watches_per_stream {
            return Err(RefusedWatch::TooManyOnStream(watches_per_stream));
        }
        if self.watchers.len() >= watches {
            return Err(RefusedWatch::TooMany(watches));
        }
        if self.key_bytes + subject.bytes() > key_bytes {
            return Err(RefusedWatch::TooManyKeyBytes(key_bytes));
        }
        Ok(())
    }

    fn group(&mut self, subject: Arc<Subject>) -> usize {
        if let Some(group) = self.subjects.group(&subject) {
            return group;
        }
        let group = self.groups.insert(Group::new(subject.clone(), self.revision));
        self.subjects.insert(&subject, group);
        group
    }

    /// Returns false if the stream has no such watch.
    pub(crate) fn cancel(&mut self, stream: usize, id: i64) -> bool {
        let Some(watcher) = self.streams[stream].by_id.remove(&id) else { return false };
        let gone = [Ready::Watcher(watcher), Ready::Progress(watcher)];
        self.streams[stream].ready.retain(|ready| !gone.contains(ready));
        self.remove_watcher(watcher);
        true
    }

    fn remove_watcher(&mut self, number: usize) {
        self.set_slow(number, false);
        let watcher = self.watchers.remove(number);
        self.metrics.watchers.dec();
        let group = &mut self.groups[watcher.group];
        self.key_bytes -= group.subject.bytes();
        group.watchers.swap_remove(watcher.place);
        if let Some(moved) = group.watchers.get(watcher.place) {
            self.watchers[*moved].place = watcher.place;
        }
        if watcher.behind {
            self.decrement_behind(watcher.group);
        }
        let group = &self.groups[watcher.group];
        if group.watchers.is_empty() {
            self.subjects.remove(&group.subject);
            self.groups.remove(watcher.group);
        }
        if self.is_idle() {
            self.reader = None;
        }
    }

    /// Drops the group's events when no watcher is behind any more.
    fn decrement_behind(&mut self, number: usize) {
        let group = &mut self.groups[number];
        group.behind -= 1;
        if group.behind == 0 {
            self.window.forget(group, self.revision);
            self.note_pending();
        }
    }

    fn note_pending(&self) {
        let pending = i64::try_from(self.window.events()).unwrap_or(i64::MAX);
        self.metrics.counts.pending_events.set(pending);
    }

    fn set_slow(&mut self, number: usize, slow: bool) {
        let watcher = &mut self.watchers[number];
        if watcher.slow != slow {
            watcher.slow = slow;
            let gauge = &self.metrics.slow_watchers;
            if slow {
                gauge.inc()
            } else {
                gauge.dec()
            };
        }
    }

    /// Queues a watcher that has events to take.
    fn fall_behind(&mut self, number: usize) {
        let watcher = &mut self.watchers[number];
        watcher.behind = true;
        self.groups[watcher.group].behind += 1;
        let stream = &mut self.streams[watcher.stream];
        stream.ready.push_back(Ready::Watcher(number));
        stream.wake.notify_one();
    }

    /// Gives a group its new events, in order, and queues the group's watchers in their streams. All events
    /// are newer than the hub's revision; [`WatchState::reached`] raises that revision afterwards.
    pub(crate) fn push_events(&mut self, number: usize, events: Vec<Encoded>) {
        let (Some(first), Some(last)) = (events.first(), events.last()) else { return };
        let (first, last) = (first.revision, last.revision);
        self.all_fall_behind(number, first);
        let group = &mut self.groups[number];
        let (count, before) = (events.len(), group.bytes());
        events.into_iter().for_each(|event| group.push(event));
        self.window.added(number, last, count, group.bytes() - before);
        self.note_pending();
    }

    /// Makes all watchers read everything up to this revision from the store.
    pub(crate) fn fall_back_to_store(&mut self, upto: Revision) {
        let groups: Vec<usize> = self.groups.iter().map(|(number, _)| number).collect();
        for group in groups {
            self.all_fall_behind(group, self.revision + 1);
            self.window.forget(&mut self.groups[group], upto);
        }
    }

    /// Queues all watchers of a group. A watcher that was behind already keeps its position. The
    /// others have been given everything before `first`.
    fn all_fall_behind(&mut self, group: usize, first: Revision) {
        let members = std::mem::take(&mut self.groups[group].watchers);
        for number in &members {
            let watcher = &mut self.watchers[*number];
            if !watcher.behind {
                watcher.next = watcher.next.max(first);
                self.fall_behind(*number);
            }
        }
        self.groups[group].watchers = members;
    }

    /// Records that all groups have their events up to this reader's revision.
    pub(crate) fn reached(&mut self, reader: HistoryReader) {
        if reader.revision() >= self.revision {
            self.revision = reader.revision();
            // The last watcher may have gone in the meantime.
            self.reader = Some(reader).filter(|_| !self.is_idle());
        }
        self.window.fit(&mut self.groups, &self.limits);
        self.note_pending();
        for number in std::mem::take(&mut self.expecting) {
            let stream = &mut self.streams[number];
            let expected = std::mem::take(&mut stream.expected);
            stream.ready.extend(expected.into_iter().map(Ready::Bookmark));
            stream.wake.notify_one();
        }
    }

    /// Asks for a bookmark: a report that all watchers of the stream have been given everything up
    /// to `revision`.
    pub(crate) fn ask_bookmark(&mut self, number: usize, revision: Revision) {
        if self.is_idle() {
            self.revision = self.revision.max(revision);
        }
        let stream = &mut self.streams[number];
        if stream.bookmarks < MAX_BOOKMARKS {
            stream.bookmarks += 1;
            stream.ready.push_back(Ready::Bookmark(revision));
        }
    }

    /// The revision up to which all watchers of the stream have been given everything. `None` without a watcher.
    pub(crate) fn given_upto(&self, stream: usize) -> Option<Revision> {
        let watchers = self.streams[stream].by_id.values().map(|number| &self.watchers[*number]);
        watchers.map(|watcher| if watcher.behind { watcher.next - 1 } else { self.revision }).min()
    }

    /// Queues a progress report for each watcher that asked for them and has been given nothing
    /// since the last tick.
    pub(crate) fn tick(&mut self, number: usize) {
        let stream = &mut self.streams[number];
        for watcher_number in stream.by_id.values() {
            let watcher = &mut self.watchers[*watcher_number];
            if watcher.progress && std::mem::replace(&mut watcher.quiet, true) {
                stream.ready.push_back(Ready::Progress(*watcher_number));
            }
        }
    }

    pub(crate) fn next(&mut self, stream: usize) -> Next {
        // A watcher that finds no room is queued again, so that it holds up no other. One round must then be enough.
        let mut left = self.streams[stream].ready.len();
        while (left > 0 || !self.limits.unread.is_exceeded())
            && let Some(ready) = self.streams[stream].ready.pop_front()
        {
            left = left.saturating_sub(1);
            let next = match ready {
                Ready::Watcher(watcher) => self.take(watcher),
                Ready::Bookmark(revision) => self.bookmark(stream, revision),
                Ready::Progress(watcher) => self.progress(watcher),
            };
            if let Some(next) = next {
                return next;
            }
        }
        if self.streams[stream].ready.is_empty() { Next::Wait } else { Next::NoRoom }
    }

    fn take(&mut self, number: usize) -> Option<Next> {
        let Watcher { group, next, needs_bytes, .. } = self.watchers[number];
        if self.defers(number, needs_bytes) {
            return None;
        }
        let group = &self.groups[group];
        if next <= group.floor {
            let catch_up = CatchUp { watcher: number, subject: group.subject.clone(), after: next - 1 };
            self.set_slow(number, true);
            return Some(Next::CatchUp(catch_up));
        }
        let (events, cut) = group.take(next, self.limits.response_bytes);
        self.given(number, events, cut.unwrap_or(self.revision)).map(Next::Deliver)
    }

    /// Queues the watcher again if there is no room for a response of this size.
    fn defers(&mut self, number: usize, bytes: usize) -> bool {
        let (watcher, has_room) = (&mut self.watchers[number], self.limits.unread.has_room_for(bytes));
        watcher.needs_bytes = if has_room { 0 } else { bytes };
        if !has_room {
            self.streams[watcher.stream].ready.push_back(Ready::Watcher(number));
        }
        !has_room
    }

    /// Records that the watcher has everything up to this revision, unless these events find no room. If there is more,
    /// the watcher is queued again.
    pub(crate) fn given(&mut self, number: usize, events: Vec<Bytes>, upto: Revision) -> Option<Delivery> {
        if self.limits.unread.is_exceeded() && self.defers(number, events.iter().map(Bytes::len).sum()) {
            return None;
        }
        let watcher = &mut self.watchers[number];
        watcher.next = watcher.next.max(upto + 1);
        let (id, group, next) = (watcher.id, watcher.group, watcher.next);
        watcher.quiet &= events.is_empty();
        if next <= self.revision {
            self.streams[watcher.stream].ready.push_back(Ready::Watcher(number));
        } else {
            watcher.behind = false;
        }
        let behind = watcher.behind;
        if next > self.groups[group].floor {
            self.set_slow(number, false);
        }
        if !behind {
            self.decrement_behind(group);
        }
        self.metrics.watch_events.inc_by(events.len() as u64);
        let lags = upto < self.revision;
        (!events.is_empty()).then_some(Delivery::Events { id, events, revision: upto, lags })
    }

    fn bookmark(&mut self, number: usize, revision: Revision) -> Option<Next> {
        let stream = &mut self.streams[number];
        let has_begun = |watcher: &usize| self.watchers[*watcher].next <= self.revision.max(revision) + 1;
        if stream.by_id.is_empty() || !stream.by_id.values().all(has_begun) {
            // The stream has no watches, or one that starts in the future. As in etcd, it gets no report.
            stream.bookmarks -= 1;
            return None;
        }
        if self.revision < revision {
            stream.expected.push(revision);
            self.expecting.push(number);
            return None;
        }
        // All watchers have everything up to the hub's revision, except those still in the queue.
        let complete = stream.ready.iter().fold(self.revision, |complete, ready| match ready {
            Ready::Watcher(watcher) => complete.min(self.watchers[*watcher].next - 1),
            Ready::Bookmark(_) | Ready::Progress(_) => complete,
        });
        if complete < revision {
            stream.ready.push_back(Ready::Bookmark(revision));
            return None;
        }
        stream.bookmarks -= 1;
        Some(Next::Deliver(Delivery::Progress { id: None, revision: complete }))
    }

    fn progress(&mut self, number: usize) -> Option<Next> {
        let watcher = &self.watchers[number];
        let progress = Delivery::Progress { id: Some(watcher.id), revision: self.revision };
        let has_begun = watcher.next <= self.revision + 1;
        (has_begun && !watcher.behind).then_some(Next::Deliver(progress))
    }

    /// Cancels a watch that needs changes which the store no longer has.
    pub(crate) fn compacted(&mut self, number: usize, oldest: Revision) -> Delivery {
        let Watcher { id, stream, .. } = self.watchers[number];
        self.cancel(stream, id);
        Delivery::Compacted { id, oldest }
    }
}

impl StreamState {
    /// Returns the id that the client asked for, or the next free one.
    fn choose_id(&mut self, asked: Option<i64>) -> Result<i64, RefusedWatch> {
        match asked {
            Some(id) if self.by_id.contains_key(&id) => Err(RefusedWatch::DuplicateId),
            Some(id) => Ok(id),
            None => {
                while self.by_id.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                Ok(self.next_id - 1)
            }
        }
    }
}
