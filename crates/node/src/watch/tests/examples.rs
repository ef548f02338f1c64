//! Examples of the messages that a watcher receives.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

#[tokio::test]
async fn changes_reach_only_the_watchers_of_the_key() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut streams = Vec::new();
    for subject in [one("a"), one("b"), everything()] {
        let mut stream = hub.open_stream().expect("room");
        stream.create(spec(subject, None)).expect("created");
        streams.push(stream);
    }
    fixture.apply(vec![put("a", "1"), put("c", "2"), delete("a", "")]);
    feed_all(&hub);
    let received = streams.iter().map(|stream| summarize(&take_all(stream))).collect::<Vec<_>>();
    assert_eq!(received, [vec!["1 -"], vec![], vec!["1 2 -"]]);
}

#[tokio::test]
async fn a_watch_from_the_past_begins_there_and_goes_on() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1"), put("a", "2"), put("b", "x"), put("a", "3")]);
    let (hub, metrics) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), Some(3))).expect("created");
    assert_eq!(summarize(&take_all(&stream)), ["2 3"]);
    fixture.apply(vec![put("a", "4")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["4"]);
    assert_eq!((metrics.slow_watchers.get(), metrics.watch_events.get()), (0, 3));
}

#[tokio::test]
async fn a_watch_from_the_future_waits_for_it() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), Some(4))).expect("created");
    for value in ["2", "3", "4", "5"] {
        fixture.apply(vec![put("a", value)]);
        feed_all(&hub);
        let expected: &[&str] = if value < "4" { &[] } else { &[value] };
        assert_eq!(summarize(&take_all(&stream)), expected);
    }
}

/// A client may continue its watch on a node that is behind the client's last one.
#[tokio::test]
async fn a_watch_from_the_future_receives_no_earlier_events() {
    tokio::time::pause();
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(WatchSpec { progress: true, ..spec(one("a"), Some(4)) }).expect("created");
    fixture.apply(vec![put("a", "2")]);
    feed_all(&hub);
    let silence = tokio::time::timeout(Limits::default().progress_interval * 3, stream.next());
    assert!(silence.await.is_err(), "neither an event nor a progress report");
}

#[tokio::test]
async fn a_watch_from_now_on_skips_earlier_changes_still_in_the_feed() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut other = hub.open_stream().expect("room");
    other.create(spec(one("a"), None)).expect("created");
    fixture.apply(vec![put("a", "before")]);
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), None)).expect("created");
    fixture.apply(vec![put("a", "after")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["after"]);
    assert_eq!(summarize(&take_all(&other)), ["before after"]);
}

#[tokio::test]
async fn filters_leave_out_puts_or_deletes() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    for (puts, deletes) in [(true, false), (false, true), (false, false)] {
        let subject = Subject { puts, deletes, ..one("a") };
        stream.create(spec(subject, None)).expect("created");
    }
    fixture.apply(vec![put("a", "1"), delete("a", ""), put("a", "2")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["1 2", "-"]);
}

#[tokio::test]
async fn replaced_values_are_sent_on_request_even_from_the_database() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "old")]);
    fixture.flush().await;
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(Subject { previous: true, ..one("a") }, None)).expect("created");
    stream.create(spec(one("a"), None)).expect("created");
    fixture.apply(vec![put("a", "new"), delete("a", ""), put("a", "again")]);
    feed_all(&hub);
    let previous = |delivery: &Delivery| match delivery {
        Delivery::Events { events, .. } => decode(events)
            .into_iter()
            .map(|event| event.prev_kv.map(|kv| kv.value).unwrap_or_default())
            .collect::<Vec<_>>(),
        other => panic!("no events: {other:?}"),
    };
    let deliveries = take_all(&stream);
    assert_eq!(previous(&deliveries[0]), ["old", "new", ""]);
    assert_eq!(previous(&deliveries[1]), ["", "", ""]);
}

#[tokio::test]
async fn ids_are_chosen_by_either_side_and_are_unique() {
    let fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    let mut create = |id| stream.create(WatchSpec { id, ..spec(one("a"), None) }).map(|created| created.id);
    assert_eq!(create(Some(1)), Ok(1));
    assert_eq!(create(None), Ok(0));
    assert_eq!(create(None), Ok(2));
    assert_eq!(create(Some(1)), Err(RefusedWatch::DuplicateId));
    assert!(stream.cancel(1) && !stream.cancel(1));
    let again = stream.create(WatchSpec { id: Some(1), ..spec(one("a"), None) });
    assert_eq!(again.expect("its id is free").id, 1);
}

#[tokio::test]
async fn a_cancelled_watch_hears_nothing_and_leaves_nothing() {
    let mut fixture = Fixture::new();
    let (hub, metrics) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    let id = stream.create(spec(one("a"), None)).expect("created").id;
    fixture.apply(vec![put("a", "1")]);
    feed_all(&hub);
    assert!(stream.cancel(id));
    assert_eq!(take_all(&stream), []);
    assert_eq!(metrics.watchers.get(), 0);
    assert_eq!(hub.inner.state.lock().window_bytes(), 0);
    drop(stream);
    assert_eq!(metrics.watch_streams.get(), 0);
}

#[tokio::test]
async fn a_watch_below_the_compacted_revision_is_cancelled() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1"), put("a", "2"), put("a", "3"), compact(3)]);
    let (hub, metrics) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), Some(2))).expect("created");
    let received_now = summarize(&take_all(&stream));
    assert_eq!((metrics.watchers.get(), metrics.slow_watchers.get()), (0, 0));
    assert_eq!(received_now, ["compacted 3"]);
    // Revision 3 itself can still be watched.
    stream.create(spec(one("a"), Some(3))).expect("created");
    assert_eq!(summarize(&take_all(&stream)), ["2 3"]);
}

/// This also holds for watches that begin when the revision is already compacted.
#[tokio::test]
async fn a_deletion_at_the_compacted_revision_is_delivered() {
    let mut fixture = Fixture::new();
    fixture.apply(vec![put("a", "1"), put("a", "2"), delete("a", "")]);
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), Some(4))).expect("created");
    fixture.apply(vec![compact(4)]);
    stream.create(spec(one("a"), Some(4))).expect("created");
    fixture.flush().await;
    fixture.store.swept(4).await;
    stream.create(spec(one("a"), Some(4))).expect("created");
    assert_eq!(summarize(&take_all(&stream)), ["-", "-", "-"]);
}

/// The node applied everything before the feed looked at the store, as after a pause.
#[tokio::test]
async fn changes_before_a_compaction_reach_existing_watchers() {
    let mut fixture = Fixture::new();
    let (hub, metrics) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), None)).expect("created");
    stream.create(spec(Subject { previous: true, ..one("a") }, None)).expect("created");
    fixture.apply(vec![put("a", "1")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["1", "1"]);
    // Some changes are in the same log entry as the compaction, and some in the entry before.
    fixture.apply(vec![put("a", "2"), put("a", "3")]);
    fixture.apply(vec![put("a", "4"), delete("a", ""), compact(6)]);
    fixture.flush().await;
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["2 3 4 -", "2 3 4 -"]);
    assert_eq!(metrics.watchers.get(), 2);
    // The store keeps no changes for watchers that have gone or that have received everything.
    fixture.flush().await;
    fixture.store.swept(6).await;
    drop(stream);
    fixture.apply(vec![put("a", "5"), compact(7)]);
    fixture.flush().await;
    fixture.store.swept(7).await;
}

#[tokio::test]
async fn only_long_responses_wait_while_too_many_are_unread() {
    let unread = crate::budget::Budget::new(0);
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits { unread: unread.clone(), ..Limits::default() });
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(everything(), None)).expect("created");
    let mut write = |value: &str| {
        fixture.apply(vec![put("key".to_owned(), value.to_owned())]);
        feed_all(&hub);
        summarize(&take_all(&stream))
    };

    let (held, long) =
        (unread.charge(crate::budget::SMALL_BYTES + 1), "v".repeat(crate::budget::SMALL_BYTES));
    assert_eq!(write("short"), ["short"]);
    assert!(write(&long).is_empty());
    assert!(write("later").is_empty(), "no event overtakes another");
    drop(held);
    assert_eq!(write("last").join(" "), format!("{long} later last"));
}

#[tokio::test]
async fn a_long_response_without_room_holds_up_no_other_watch() {
    let unread = crate::budget::Budget::new(0);
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits { unread: unread.clone(), ..Limits::default() });
    let (held, long) =
        (unread.charge(crate::budget::SMALL_BYTES + 1), "v".repeat(crate::budget::SMALL_BYTES));
    fixture.apply(vec![put("long", long.clone()), put("short", "1")]);

    // Both read from the store.
    let mut stream = hub.open_stream().expect("room");
    for key in ["long", "short"] {
        let subject = Subject { range: KeyRange::One(key.into()), ..everything() };
        stream.create(spec(subject, Some(2))).expect("created");
    }
    assert_eq!(summarize(&take_all(&stream)), ["1"]);
    drop(held);
    assert_eq!(summarize(&take_all(&stream)), [long]);
}

#[tokio::test]
async fn previous_values_come_in_pages_or_end_their_watch() {
    const KEYS: usize = 20;
    let page = bellwether_store::PageLimit { rows: 1000, bytes: 1000 };
    let mut fixture = Fixture::new();
    let limits = Limits { feed_page: page, catch_up_page: page, previous_bytes: 5000, ..Limits::default() };
    let (hub, _) = hub(&fixture, limits);
    let fill = || (0..KEYS).map(|key| put(format!("{key:02}"), "v".repeat(600))).collect();
    let watch = |previous, start| {
        let mut stream = hub.open_stream().expect("room");
        stream.create(spec(Subject { previous, puts: false, ..everything() }, start)).expect("created");
        stream
    };
    let deletions = |stream| summarize(&take_all(stream)).concat().matches('-').count();

    // Together, their previous values exceed the limit.
    let live = watch(true, None);
    fixture.apply(fill());
    fixture.apply((0..KEYS).map(|key| delete(format!("{key:02}"), "")).collect());
    feed_all(&hub);
    let late = watch(true, Some(2));
    assert_eq!([deletions(&live), deletions(&late)], [KEYS; 2]);

    let plain = watch(false, None);
    fixture.apply(fill());
    fixture.apply(vec![delete("0", "9")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&live)), [format!("compacted {}", fixture.store.revision() + 1)]);
    assert_eq!(deletions(&plain), KEYS);
}

#[tokio::test]
async fn a_slow_watcher_costs_no_memory_and_misses_nothing() {
    const CHANGES: usize = 2_000;
    let limits = Limits { window_bytes: 4_000, ..Limits::default() };
    let mut fixture = Fixture::new();
    let (hub, metrics) = hub(&fixture, limits.clone());
    let [mut slow, mut fast] = [(); 2].map(|()| hub.open_stream().expect("room"));
    slow.create(spec(everything(), None)).expect("created");
    fast.create(spec(everything(), None)).expect("created");
    let mut heard = 0;
    for n in 0..CHANGES {
        fixture.apply(vec![put(format!("key {}", n % 7), format!("{n}"))]);
        feed_all(&hub);
        heard += summarize(&take_all(&fast)).len();
        assert!(hub.inner.state.lock().window_bytes() <= limits.window_bytes);
    }
    assert_eq!(heard, CHANGES, "the slow one held the fast one back");
    let first = take(&slow).expect("a page");
    assert_eq!(metrics.slow_watchers.get(), 1);
    let rest = summarize(&take_all(&slow)).join(" ");
    let all = format!("{} {rest}", summarize(&[first]).join(" "));
    assert_eq!(all, (0..CHANGES).map(|n| n.to_string()).collect::<Vec<_>>().join(" "));
    assert_eq!(metrics.slow_watchers.get(), 0);
    assert_eq!(hub.inner.state.lock().window_bytes(), 0);
}

#[tokio::test]
async fn one_revision_is_one_response_however_large() {
    let limits = Limits { response_bytes: 1, ..Limits::default() };
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, limits);
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(everything(), None)).expect("created");
    let pair = |n: u32| (Bytes::from(format!("key {n}")), Bytes::from(n.to_string()));
    fixture.apply(vec![puts(&[pair(1), pair(2), pair(3)]), put("key 4", "4")]);
    feed_all(&hub);
    assert_eq!(summarize(&take_all(&stream)), ["1 2 3", "4"]);
}

#[tokio::test]
async fn a_bookmark_comes_after_everything_up_to_it() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits { response_bytes: 1, ..Limits::default() });
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), None)).expect("created");
    stream.create(spec(one("b"), None)).expect("created");
    fixture.apply(vec![put("a", "1"), put("b", "2"), put("a", "3")]);
    // The feed has not read the changes yet, so there is nothing to report.
    stream.ask_progress();
    assert_eq!(take(&stream), None);
    feed_all(&hub);
    let deliveries = summarize(&take_all(&stream));
    assert_eq!(deliveries.last().map(String::as_str), Some("progress None 4"), "{deliveries:?}");
    assert_eq!(deliveries.len(), 4);
    stream.ask_progress();
    assert_eq!(summarize(&take_all(&stream)), ["progress None 4"]);
}

#[tokio::test]
async fn an_idle_watch_receives_progress_notifications() {
    tokio::time::pause();
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    let wants = WatchSpec { progress: true, ..spec(one("a"), None) };
    let id = stream.create(wants).expect("created").id;
    stream.create(spec(one("b"), None)).expect("created");
    fixture.apply(vec![put("c", "1")]);
    feed_all(&hub);
    assert_eq!(stream.next().await, Ok(Delivery::Progress { id: Some(id), revision: 2 }));
    // The watch got an event, so the next tick sends no report, and the tick after it does.
    fixture.apply(vec![put("a", "2")]);
    feed_all(&hub);
    let before = tokio::time::Instant::now();
    assert!(matches!(stream.next().await, Ok(Delivery::Events { .. })));
    assert_eq!(stream.next().await, Ok(Delivery::Progress { id: Some(id), revision: 3 }));
    assert!(before.elapsed() > Limits::default().progress_interval);
}

#[tokio::test]
async fn a_watch_beyond_a_limit_is_refused_until_another_ends() {
    let limits = Limits { streams: 2, watches_per_stream: 2, watches: 3, key_bytes: 20, ..Limits::default() };
    let fixture = Fixture::new();
    let (hub, _) = hub(&fixture, limits);
    let (mut one_stream, mut other) = (hub.open_stream().expect("room"), hub.open_stream().expect("room"));
    assert_eq!(hub.open_stream().err(), Some(RefusedWatch::TooManyStreams(2)));
    let long = subject(KeyRange::One("a key of more than twenty bytes".into()));
    assert_eq!(one_stream.create(spec(long, None)), Err(RefusedWatch::TooManyKeyBytes(20)));
    let first = one_stream.create(spec(one("a"), None)).expect("room").id;
    one_stream.create(spec(one("a"), None)).expect("room");
    assert_eq!(one_stream.create(spec(one("a"), None)), Err(RefusedWatch::TooManyOnStream(2)));
    other.create(spec(one("a"), None)).expect("room");
    assert_eq!(other.create(spec(one("a"), None)), Err(RefusedWatch::TooMany(3)));
    assert!(one_stream.cancel(first));
    other.create(spec(one("a"), None)).expect("room again");
    drop(one_stream);
    hub.open_stream().expect("room again");
}

#[tokio::test]
async fn when_the_node_stops_all_streams_end() {
    let fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), None)).expect("created");
    let waiting = tokio::spawn(async move { stream.next().await });
    tokio::task::yield_now().await;
    hub.end(WatchEndReason::Stopping);
    assert_eq!(waiting.await.expect("no panic"), Err(WatchEndReason::Stopping));
}

/// The feed wakes waiting streams. It ends them when it can't continue.
#[tokio::test]
async fn the_feed_follows_what_is_applied() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let applied = tokio::sync::watch::Sender::new(None);
    let feeding = tokio::spawn({
        let (hub, applied) = (hub.clone(), applied.subscribe());
        async move { hub.feed(applied, || true).await }
    });
    let mut stream = hub.open_stream().expect("room");
    let id = stream.create(spec(one("a"), None)).expect("created").id;
    for revision in 2..5 {
        fixture.apply(vec![put("a", "x")]);
        applied.send_replace(fixture.store.applied().last);
        let Ok(Delivery::Events { revision: upto, .. }) = stream.next().await else { panic!("no events") };
        assert_eq!((upto, id), (revision, 0));
    }
    drop(applied);
    feeding.await.expect("no panic");
    assert_eq!(stream.next().await, Err(WatchEndReason::Stopping));
}

#[tokio::test]
async fn a_state_that_cannot_be_trusted_is_not_shown() {
    let mut fixture = Fixture::new();
    let (hub, _) = hub(&fixture, Limits::default());
    let mut stream = hub.open_stream().expect("room");
    stream.create(spec(one("a"), None)).expect("created");
    fixture.apply(vec![put("a", "1")]);
    let applied = tokio::sync::watch::Sender::new(None);
    let is_healthy = Arc::new(AtomicBool::new(false));
    tokio::spawn({
        let (hub, applied, is_healthy) = (hub.clone(), applied.subscribe(), is_healthy.clone());
        async move { hub.feed(applied, move || is_healthy.load(Ordering::Relaxed)).await }
    });
    assert_eq!(stream.next().await, Err(WatchEndReason::StateDiffers));

    // The alarm is lifted, so a client can continue its watch where it ended.
    is_healthy.store(true, Ordering::Relaxed);
    let event = loop {
        let mut stream = hub.open_stream().expect("room");
        stream.create(spec(one("a"), Some(2))).expect("created");
        match stream.next().await {
            Err(WatchEndReason::StateDiffers) => tokio::task::yield_now().await,
            event => break event,
        }
    };
    assert!(matches!(event, Ok(Delivery::Events { revision: 2, .. })), "{event:?}");
}
