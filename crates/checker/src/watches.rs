//! Judges what watches have reported to their clients.
//!
//! All watches of a test are judged together: an event that one watch has reported must also come from the
//! others. Each kind of failure breaks one of etcd's promises for watches, and has that promise's name.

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
pub enum Told {
    Created,
    Events(Vec<Event>),
    /// No other event exists up to this revision.
    Progress(Revision),
    /// The watch has ended. This is the oldest revision that can still be watched.
    Compacted(Revision),
}

/// One watch of one stream. A client that resumes creates a new watch.
#[derive(Clone, Debug)]
pub struct Watched {
    /// The client and the node, for messages.
    pub name: String,
    /// The watch reports only keys with this prefix.
    pub prefix: String,
    pub puts: bool,
    pub deletes: bool,
    pub previous: bool,
    /// The first revision that the watch reports.
    pub start: Revision,
    pub told: Vec<Told>,
}

/// The promise that was broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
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
pub struct BrokenPromise {
    pub promise: Promise,
    pub why: String,
}

impl fmt::Display for BrokenPromise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "watches are not {:?}: {}", self.promise, self.why)
    }
}

/// The events of all watches that watch everything, by revision and key.
type Changes = BTreeMap<(Revision, String), Option<String>>;

/// Judges watches of one store. Every revision of the store must change something. `compacted` is the newest
/// revision that was ever compacted.
pub fn check_watches(watches: &[Watched], compacted: Revision) -> Result<(), BrokenPromise> {
    let mut changes = Changes::new();
    for event in watches.iter().filter(|watched| watched.is_whole()).flat_map(Watched::events) {
        changes.entry((event.revision, event.key.clone())).or_insert_with(|| event.value.clone());
    }
    for watched in watches {
        for event in watched.events() {
            let next = (event.revision + 1, String::new());
            let mut known = changes.range((event.revision, String::new())..next).peekable();
            let same = |((_, key), value): (&(_, _), &_)| (key, value) == (&event.key, &event.value);
            if known.peek().is_some() && !known.any(same) {
                let why = format!("{} was told {event:?}, others were not", watched.name);
                return Err(BrokenPromise { promise: Promise::Reliable, why });
            }
        }
    }
    watches.iter().try_for_each(|watched| Judge::new(watched, &changes, compacted).judge())
}

impl Watched {
    fn events(&self) -> impl Iterator<Item = &Event> {
        self.told.iter().flat_map(|told| match told {
            Told::Events(events) => &events[..],
            _ => &[],
        })
    }

    fn is_whole(&self) -> bool {
        self.prefix.is_empty() && self.puts && self.deletes
    }

    fn wants(&self, key: &str, value: &Option<String>) -> bool {
        key.starts_with(&self.prefix) && if value.is_some() { self.puts } else { self.deletes }
    }
}

struct Judge<'a> {
    watched: &'a Watched,
    changes: &'a Changes,
    compacted: Revision,
    /// Every event up to this revision has been reported.
    complete: Revision,
    /// The revision of the last event, or 0.
    last: Revision,
    bookmark: Revision,
}

impl<'a> Judge<'a> {
    fn new(watched: &'a Watched, changes: &'a Changes, compacted: Revision) -> Self {
        let complete = watched.start.saturating_sub(1);
        Self { watched, changes, compacted, complete, last: 0, bookmark: 0 }
    }

    fn broken<T>(&self, promise: Promise, why: impl fmt::Display) -> Result<T, BrokenPromise> {
        let Watched { name, start, .. } = self.watched;
        Err(BrokenPromise { promise, why: format!("{name}, from {start}: {why}") })
    }

    fn judge(mut self) -> Result<(), BrokenPromise> {
        for (place, told) in self.watched.told.iter().enumerate() {
            match told {
                _ if (place == 0) != (*told == Told::Created) => {
                    return self.broken(Promise::CreatedOnce, format!("response {place} is {told:?}"));
                }
                Told::Created => {}
                Told::Events(events) => self.hear(events)?,
                Told::Progress(revision) if revision + 1 < self.watched.start => {
                    return self.broken(Promise::Resumable, format!("word of {revision} is older"));
                }
                Told::Progress(revision) => {
                    self.require_all_before(revision + 1, Promise::Bookmarkable)?;
                    self.bookmark = *revision;
                    self.complete = self.complete.max(*revision);
                }
                Told::Compacted(oldest) if *oldest <= self.complete + 1 => {
                    let why = format!("cancelled at {oldest}, though it had {}", self.complete);
                    return self.broken(Promise::Reliable, why);
                }
                Told::Compacted(_) => {}
            }
        }
        Ok(())
    }

    /// Judges one response.
    fn hear(&mut self, events: &[Event]) -> Result<(), BrokenPromise> {
        let mut here: Vec<&Event> = Vec::new();
        for event in events {
            let Event { revision, key, value, .. } = event;
            let newest = here.last().map_or(self.last, |event| event.revision);
            if here.iter().any(|told| (told.revision, &told.key) == (*revision, key)) {
                return self.broken(Promise::Unique, format!("{event:?} came twice"));
            }
            if *revision < self.watched.start {
                return self.broken(Promise::Resumable, format!("{event:?} is older"));
            }
            if *revision <= self.bookmark {
                return self.broken(Promise::Bookmarkable, format!("{event:?} after {}", self.bookmark));
            }
            if *revision <= self.last && self.was_told(event) {
                return self.broken(Promise::Unique, format!("{event:?} came again"));
            }
            if *revision == self.last {
                return self.broken(Promise::Atomic, format!("{event:?} came later than others of it"));
            }
            if *revision < newest {
                return self.broken(Promise::Ordered, format!("{event:?} after {newest}"));
            }
            if !self.watched.wants(key, value) {
                return self.broken(Promise::Filtered, format!("{event:?}"));
            }
            self.check_previous(event)?;
            here.push(event);
        }
        let Some(last) = here.last().map(|event| event.revision) else { return Ok(()) };
        let lacks = self.expected(last + 1).find(|(revision, key)| {
            !here.iter().any(|event| (event.revision, &event.key) == (*revision, key))
        });
        if let Some((revision, key)) = lacks {
            let promise = match (self.last, here.iter().any(|event| event.revision == *revision)) {
                (_, true) => Promise::Atomic,
                (0, _) => Promise::Resumable,
                _ => Promise::Reliable,
            };
            return self.broken(promise, format!("{key} at {revision} is missing before {last}"));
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

    fn require_all_before(&self, before: Revision, promise: Promise) -> Result<(), BrokenPromise> {
        match self.expected(before).next() {
            None => Ok(()),
            Some((revision, key)) => self.broken(promise, format!("{key} at {revision} was not told")),
        }
    }

    fn was_told(&self, event: &Event) -> bool {
        let same = |told: &&Event| (told.revision, &told.key) == (event.revision, &event.key);
        self.watched.events().filter(same).count() > 1
    }

    fn check_previous(&self, event: &Event) -> Result<(), BrokenPromise> {
        let Event { revision, key, previous, .. } = event;
        let Some(expected) = self.before(*revision, key) else { return Ok(()) };
        let may_lack = !self.watched.previous || *revision <= self.compacted;
        if previous == expected || previous.is_none() && may_lack {
            return Ok(());
        }
        self.broken(Promise::Previous, format!("{event:?} instead of {expected:?}"))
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
