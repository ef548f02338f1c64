//! Tests of the watch checker: one history that keeps all guarantees, and for each guarantee a history that
//! violates it.

use bellwether_check::{Event, Guarantee, WatchHistory, WatchMessage, check_watches};

fn event(revision: u64, key: &str, value: Option<&str>, previous: Option<&str>) -> Event {
    let own = |text: &str| text.to_owned();
    Event { revision, key: own(key), value: value.map(own), previous: previous.map(own) }
}

/// The key a gets the values 1 and 2, and is deleted. Revision 5 changes both a and b.
fn everything() -> Vec<Event> {
    vec![
        event(2, "a", Some("1"), None),
        event(3, "a", Some("2"), Some("1")),
        event(4, "a", None, Some("2")),
        event(5, "a", Some("3"), None),
        event(5, "b", Some("3"), None),
    ]
}

fn watched(start: u64, messages: Vec<WatchMessage>) -> WatchHistory {
    let (name, prefix) = ("a client".to_owned(), String::new());
    let messages = std::iter::once(WatchMessage::Created).chain(messages).collect();
    WatchHistory { name, prefix, puts: true, deletes: true, previous: true, start, messages }
}

/// Splits the events into responses, one for each revision.
fn responses(events: Vec<Event>) -> Vec<WatchMessage> {
    events
        .chunk_by(|a, b| a.revision == b.revision)
        .map(|events| WatchMessage::Events(events.to_vec()))
        .collect()
}

/// Checks `other` together with a watch that reports everything.
#[track_caller]
fn breaks(guarantee: Guarantee, other: WatchHistory) {
    let whole = watched(2, responses(everything()));
    let broken = check_watches(&[whole, other], 0).expect_err("a promise is broken");
    assert_eq!(broken.guarantee, guarantee, "{broken}");
}

#[test]
fn watches_that_keep_all_promises_pass() {
    let mut all = responses(everything());
    all.insert(2, WatchMessage::Progress(3));
    let deletes = WatchHistory { puts: false, ..watched(1, responses(vec![everything().remove(2)])) };
    let late = watched(4, responses(everything().split_off(2)));
    let compacted = watched(2, vec![WatchMessage::Compacted(4)]);
    let future = watched(9, vec![WatchMessage::Progress(8)]);
    check_watches(&[watched(2, all), deletes, late, compacted, future], 0).expect("all is well");
}

#[test]
fn watches_are_bookmarkable() {
    let mut early = responses(everything());
    early.insert(1, WatchMessage::Progress(3));
    breaks(Guarantee::Bookmarkable, watched(2, early));
    breaks(Guarantee::Bookmarkable, watched(2, vec![WatchMessage::Progress(2)]));
}

#[test]
fn watches_are_ordered() {
    let mut events = everything();
    events.swap(0, 1);
    breaks(Guarantee::Ordered, watched(2, vec![WatchMessage::Events(events)]));
}

#[test]
fn watches_are_unique() {
    let mut again = responses(everything());
    again.push(again[3].clone());
    breaks(Guarantee::Unique, watched(2, again));
    let event = everything().remove(0);
    breaks(Guarantee::Unique, watched(2, vec![WatchMessage::Events(vec![event.clone(), event])]));
}

#[test]
fn watches_are_atomic() {
    let one_by_one = everything().into_iter().map(|event| WatchMessage::Events(vec![event]));
    breaks(Guarantee::Atomic, watched(2, one_by_one.collect()));
}

#[test]
fn watches_are_reliable() {
    let mut events = everything();
    events.remove(1);
    breaks(Guarantee::Reliable, watched(2, responses(events)));
    // A watch that has reported everything must not report a compaction.
    let mut cancelled = responses(everything());
    cancelled.push(WatchMessage::Compacted(6));
    breaks(Guarantee::Reliable, watched(2, cancelled));
    breaks(
        Guarantee::Reliable,
        watched(2, vec![WatchMessage::Events(vec![event(2, "a", Some("other"), None)])]),
    );
}

#[test]
fn watches_are_resumable() {
    breaks(Guarantee::Resumable, watched(3, responses(everything().split_off(2))));
    breaks(Guarantee::Resumable, watched(4, responses(everything().split_off(1))));
    breaks(Guarantee::Resumable, watched(9, vec![WatchMessage::Progress(5)]));
}

#[test]
fn watches_report_the_previous_value() {
    let mut events = everything();
    events[1].previous = Some("0".to_owned());
    breaks(Guarantee::Previous, watched(2, responses(events.clone())));
    events[1].previous = None;
    breaks(Guarantee::Previous, watched(2, responses(events.clone())));
    check_watches(&[watched(2, responses(events))], 3).expect("it may be compacted");
}

#[test]
fn watches_are_created_once() {
    breaks(Guarantee::CreatedOnce, watched(2, vec![WatchMessage::Created]));
    breaks(Guarantee::CreatedOnce, WatchHistory { messages: responses(everything()), ..watched(2, vec![]) });
}

#[test]
fn watches_are_filtered() {
    breaks(Guarantee::Filtered, WatchHistory { puts: false, ..watched(2, responses(everything())) });
    breaks(
        Guarantee::Filtered,
        WatchHistory { prefix: "b".to_owned(), ..watched(2, responses(everything())) },
    );
}
