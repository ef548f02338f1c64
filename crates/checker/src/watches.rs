//! Checks the events that watches have delivered to their clients.
//!
//! All watches of a test are checked together: an event that one watch has reported must also come from the
//! others. Each kind of failure breaks one of etcd's watch guarantees, and is named after it.

use std::collections::BTreeMap;
use std::fmt;

use crate::Revision;

/// One change of one key, as a watch has reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub revision: Revision,
    pub key: String,
    /// The new value; `None` if the key was deleted.
    pub value: Option<String>,
    /// The previous value, if the watch asked for it.
    pub previous: Option<String>,
}

/// One response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchMessage {
    Created,
    Events(Vec<Event>),
    /// No other event exists up to this revision.
    Progress(Revision),
    /// The watch has ended. This is the oldest revision that can still be watched.
    Compacted(Revision),
}

/// One watch of one stream. A client that resumes creates a new watch.
#[derive(Clone, Debug)]
pub struct WatchHistory {
    /// The client and the node, for messages.
    pub name: String,
    /// The watch reports only keys with this prefix.
    pub prefix: String,
    pub puts: bool,
    pub deletes: bool,
    pub previous: bool,
    /// The first revision that the watch reports.
    pub start: Revision,
    pub messages: Vec<WatchMessage>,
}

/// The guarantee that was violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Events after a bookmark are newer than the bookmark, and all events before it have been reported.
    Bookmarkable,
    Ordered,
    /// No event is reported twice.
    Unique,
    /// The events of one revision come in one response.
    Atomic,
    /// No event is missing between two others.
    Reliable,
    /// The first event is the first one since the start.
    Resumable,
    Previous,
    /// `Created` comes first, and only once.
    CreatedOnce,
    Filtered,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchViolation {
    pub guarantee: Guarantee,
    pub why: String,
}

impl fmt::Display for WatchViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "watches are not {:?}: {}", self.guarantee, self.why)
    }
}

/// The events of all watches that watch everything, by revision and key.
type Changes = BTreeMap<(Revision, String), Option<String>>;

/// Checks watches of one store. Every revision of the store must change something. `compacted` is the newest
/// revision that was ever compacted.
pub fn check_watches(watches: &[WatchHistory], compacted: Revision) -> Result<(), WatchViolation> {
    let mut changes = Changes::new();
    for event in watches.iter().filter(|watched| watched.is_unfiltered()).flat_map(WatchHistory::events) {
        changes.entry((event.revision, event.key.clone())).or_insert_with(|| event.value.clone());
    }
    for watched in watches {
        for event in watched.events() {
            let next = (event.revision + 1, String::new());
            let mut known = changes.range((event.revision, String::new())..next).peekable();
            let same = |((_, key), value): (&(_, _), &_)| (key, value) == (&event.key, &event.value);
            if known.peek().is_some() && !known.any(same) {
                let why = format!("{} received {event:?}, but others did not", watched.name);
                return Err(WatchViolation { guarantee: Guarantee::Reliable, why });
            }
        }
    }
    watches.iter().try_for_each(|watched| WatchChecker::new(watched, &changes, compacted).check())
}

impl WatchHistory {
    fn events(&self) -> impl Iterator<Item = &Event> {
        self.messages.iter().flat_map(|message| match message {
            WatchMessage::Events(events) => &events[..],
            _ => &[],
        })
    }

    fn is_unfiltered(&self) -> bool {
        self.prefix.is_empty() && self.puts && self.deletes
    }

    fn wants(&self, key: &str, value: &Option<String>) -> bool {
        key.starts_with(&self.prefix) && if value.is_some() { self.puts } else { self.deletes }
    }
}

struct WatchChecker<'a> {
    watched: &'a WatchHistory,
    changes: &'a Changes,
    compacted: Revision,
    /// Every event up to this revision has been reported.
    complete: Revision,
    /// The revision of the last event, or 0.
    last: Revision,
    bookmark: Revision,
}

impl<'a> WatchChecker<'a> {
    fn new(watched: &'a WatchHistory, changes: &'a Changes, compacted: Revision) -> Self {
        let complete = watched.start.saturating_sub(1);
        Self { watched, changes, compacted, complete, last: 0, bookmark: 0 }
    }

    fn broken<T>(&self, guarantee: Guarantee, why: impl fmt::Display) -> Result<T, WatchViolation> {
        let WatchHistory { name, start, .. } = self.watched;
        Err(WatchViolation { guarantee, why: format!("{name}, from {start}: {why}") })
    }

    fn check(mut self) -> Result<(), WatchViolation> {
        for (place, message) in self.watched.messages.iter().enumerate() {
            match message {
                _ if (place == 0) != (*message == WatchMessage::Created) => {
                    return self.broken(Guarantee::CreatedOnce, format!("response {place} is {message:?}"));
                }
                WatchMessage::Created => {}
                WatchMessage::Events(events) => self.check_events(events)?,
                WatchMessage::Progress(revision) if revision + 1 < self.watched.start => {
                    return self.broken(
                        Guarantee::Resumable,
                        format!("progress notification {revision} is before the start"),
                    );
                }
                WatchMessage::Progress(revision) => {
                    self.require_all_before(revision + 1, Guarantee::Bookmarkable)?;
                    self.bookmark = *revision;
                    self.complete = self.complete.max(*revision);
                }
                WatchMessage::Compacted(oldest) if *oldest <= self.complete + 1 => {
                    let why = format!("cancelled at {oldest}, though it had {}", self.complete);
                    return self.broken(Guarantee::Reliable, why);
                }
                WatchMessage::Compacted(_) => {}
            }
        }
        Ok(())
    }

    /// Checks one response.
    fn check_events(&mut self, events: &[Event]) -> Result<(), WatchViolation> {
        let mut here: Vec<&Event> = Vec::new();
        for event in events {
            let Event { revision, key, value, .. } = event;
            let newest = here.last().map_or(self.last, |event| event.revision);
            if here.iter().any(|message| (message.revision, &message.key) == (*revision, key)) {
                return self.broken(Guarantee::Unique, format!("{event:?} came twice"));
            }
            if *revision < self.watched.start {
                return self.broken(Guarantee::Resumable, format!("{event:?} is older"));
            }
            if *revision <= self.bookmark {
                return self.broken(Guarantee::Bookmarkable, format!("{event:?} after {}", self.bookmark));
            }
            if *revision <= self.last && self.is_duplicate(event) {
                return self.broken(Guarantee::Unique, format!("{event:?} came again"));
            }
            if *revision == self.last {
                return self.broken(
                    Guarantee::Atomic,
                    format!("{event:?} came later than other events of its revision"),
                );
            }
            if *revision < newest {
                return self.broken(Guarantee::Ordered, format!("{event:?} after {newest}"));
            }
            if !self.watched.wants(key, value) {
                return self.broken(Guarantee::Filtered, format!("{event:?}"));
            }
            self.check_previous(event)?;
            here.push(event);
        }
        let Some(last) = here.last().map(|event| event.revision) else { return Ok(()) };
        let lacks = self.expected(last + 1).find(|(revision, key)| {
            !here.iter().any(|event| (event.revision, &event.key) == (*revision, key))
        });
        if let Some((revision, key)) = lacks {
            let guarantee = match (self.last, here.iter().any(|event| event.revision == *revision)) {
                (_, true) => Guarantee::Atomic,
                (0, _) => Guarantee::Resumable,
                _ => Guarantee::Reliable,
            };
            return self.broken(guarantee, format!("{key} at {revision} is missing before {last}"));
        }
        (self.last, self.complete) = (last, last);
        Ok(())
    }

    /// The events before this revision that the watch must still report.
    fn expected(&self, before: Revision) -> impl Iterator<Item = &'a (Revision, String)> {
        let (watched, first) = (self.watched, self.complete + 1);
        let rest = self.changes.range((first, String::new())..(before.max(first), String::new()));
        rest.filter(|((_, key), value)| watched.wants(key, value)).map(|(place, _)| place)
    }

    fn require_all_before(&self, before: Revision, guarantee: Guarantee) -> Result<(), WatchViolation> {
        match self.expected(before).next() {
            None => Ok(()),
            Some((revision, key)) => self.broken(guarantee, format!("{key} at {revision} was not delivered")),
        }
    }

    fn is_duplicate(&self, event: &Event) -> bool {
        let same = |message: &&Event| (message.revision, &message.key) == (event.revision, &event.key);
        self.watched.events().filter(same).count() > 1
    }

    fn check_previous(&self, event: &Event) -> Result<(), WatchViolation> {
        let Event { revision, key, previous, .. } = event;
        let Some(expected) = self.before(*revision, key) else { return Ok(()) };
        let may_lack = !self.watched.previous || *revision <= self.compacted;
        if previous == expected || previous.is_none() && may_lack {
            return Ok(());
        }
        self.broken(Guarantee::Previous, format!("{event:?} instead of {expected:?}"))
    }

    /// The value of the key before this revision. Returns `None` if no watch has reported it.
    fn before(&self, revision: Revision, key: &str) -> Option<&'a Option<String>> {
        let mut next = revision;
        for ((earlier, other), value) in self.changes.range(..(revision, String::new())).rev() {
            if *earlier + 1 < next {
                // Other writes may have changed the key in between.
                return None;
            }
            if other == key {
                return Some(value);
            }
            next = *earlier;
        }
        None
    }
}
