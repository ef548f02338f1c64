//! Random histories with random watchers. Each watcher must receive exactly what happened to its
//! keys since its start, in order and in whole revisions. This holds for slow readers too, and when
//! compaction passes a watcher or a snapshot replaces the store.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

#[derive(Clone, Debug)]
enum HistoryStep {
    /// One log entry with these writes.
    Entry(Vec<Write>),
    /// Compact at this percentage of the current revision.
    Compact(u8),
    Flush,
    /// From now on only the leader gets the entries, not the watched member ...
    CutOff,
    /// ... until the member installs the leader's snapshot.
    Install,
    Feed,
    FeedOnePage,
    Watch {
        stream: Index,
        subject: Subject,
        start: Start,
    },
    Cancel {
        stream: Index,
        watch: Index,
    },
    Bookmark(Index),
    /// The client takes up to this many deliveries.
    Read(Index, u8),
}

#[derive(Clone, Debug)]
enum Write {
    Put(Bytes),
    Delete(Bytes),
    DeleteRange(Bytes, Bytes),
    /// Puts all keys at one revision.
    PutAll(Vec<Bytes>),
}

#[derive(Clone, Debug)]
enum Start {
    Now,
    /// Start at this percentage of the current revision; above 100 is in the future.
    At(u8),
}

const STREAMS: usize = 3;

fn key() -> impl Strategy<Value = Bytes> {
    "[a-d]{1,2}".prop_map(Bytes::from)
}

fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        4 => key().prop_map(Write::Put),
        2 => key().prop_map(Write::Delete),
        1 => (key(), key()).prop_map(|(from, to)| Write::DeleteRange(from, to)),
        1 => proptest::collection::btree_set(key(), 1..6)
            .prop_map(|keys| Write::PutAll(keys.into_iter().collect())),
    ]
}

fn watched() -> impl Strategy<Value = Subject> {
    let range = prop_oneof![
        3 => key().prop_map(KeyRange::One),
        2 => (key(), key()).prop_filter("not empty", |(a, b)| a < b).prop_map(|(a, b)| KeyRange::Between(a, b)),
        1 => key().prop_map(KeyRange::From),
        1 => Just(KeyRange::default()),
    ];
    let mostly = || proptest::bool::weighted(0.8);
    (range, mostly(), mostly(), any::<bool>()).prop_map(|(range, puts, deletes, previous)| Subject {
        range,
        puts,
        deletes,
        previous,
    })
}

fn step() -> impl Strategy<Value = HistoryStep> {
    let start = prop_oneof![2 => Just(Start::Now), 3 => (0u8..120).prop_map(Start::At)];
    prop_oneof![
        10 => proptest::collection::vec(write(), 1..5).prop_map(HistoryStep::Entry),
        1 => (0u8..100).prop_map(HistoryStep::Compact),
        2 => Just(HistoryStep::Flush),
        1 => Just(HistoryStep::CutOff),
        1 => Just(HistoryStep::Install),
        4 => Just(HistoryStep::Feed),
        2 => Just(HistoryStep::FeedOnePage),
        5 => (any::<Index>(), watched(), start)
            .prop_map(|(stream, subject, start)| HistoryStep::Watch { stream, subject, start }),
        1 => (any::<Index>(), any::<Index>()).prop_map(|(stream, watch)| HistoryStep::Cancel { stream, watch }),
        1 => any::<Index>().prop_map(HistoryStep::Bookmark),
        8 => (any::<Index>(), 1u8..6).prop_map(|(stream, count)| HistoryStep::Read(stream, count)),
    ]
}

/// A change of one key at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ModelEvent {
    revision: Revision,
    key: Bytes,
    /// `None`: the key was deleted.
    value: Option<Bytes>,
    previous: Option<Bytes>,
}

#[derive(Default)]
struct Model {
    live: BTreeMap<Bytes, Bytes>,
    history: Vec<ModelEvent>,
    revision: Revision,
    compacted: Revision,
}

impl Model {
    fn command(&mut self, write: &Write) -> Command {
        let revision = self.revision + 1;
        let value = Bytes::from(format!("at {revision}"));
        match write {
            Write::Put(key) => {
                self.change(revision, key.clone(), Some(value.clone()));
                put(key.clone(), value)
            }
            Write::PutAll(keys) => {
                keys.iter().for_each(|key| self.change(revision, key.clone(), Some(value.clone())));
                puts(&keys.iter().map(|key| (key.clone(), value.clone())).collect::<Vec<_>>())
            }
            Write::Delete(key) => {
                if self.live.contains_key(key) {
                    self.change(revision, key.clone(), None);
                }
                delete(key.clone(), "")
            }
            Write::DeleteRange(from, to) => {
                let gone: Vec<Bytes> =
                    self.live.keys().filter(|key| *key >= from && *key < to).cloned().collect();
                gone.into_iter().for_each(|key| self.change(revision, key, None));
                delete(from.clone(), to.clone())
            }
        }
    }

    fn change(&mut self, revision: Revision, key: Bytes, value: Option<Bytes>) {
        let previous = match &value {
            Some(value) => self.live.insert(key.clone(), value.clone()),
            None => self.live.remove(&key),
        };
        self.history.push(ModelEvent { revision, key, value, previous });
        self.revision = revision;
    }

    /// The changes that a watcher must receive for the revisions `from` to `upto`, both included.
    fn events(&self, subject: &Subject, from: Revision, upto: Revision) -> Vec<ModelEvent> {
        let of_interest = |happened: &&ModelEvent| {
            let kind = if happened.value.is_some() { subject.puts } else { subject.deletes };
            kind && subject.range.contains(&happened.key) && (from..=upto).contains(&happened.revision)
        };
        let found = self.history.iter().filter(of_interest).cloned();
        found
            .map(|event| ModelEvent { previous: event.previous.filter(|_| subject.previous), ..event })
            .collect()
    }
}

/// A watch, and everything that it has received.
struct WatchRecord {
    stream: usize,
    id: i64,
    subject: Subject,
    start: Revision,
    /// The watch did not ask for past revisions.
    from_now: bool,
    received: Vec<ModelEvent>,
    /// The last revision that the watch received.
    last: Revision,
    end: Option<End>,
}

enum End {
    Cancelled,
    Compacted(Revision),
}

struct Scenario {
    leader: Fixture,
    member: Fixture,
    cut_off: bool,
    model: Model,
    hub: Hub,
    streams: Vec<WatchStream>,
    watched: Vec<WatchRecord>,
}

/// Limits so small that watchers often fall out of the window.
fn small_limits() -> Limits {
    let page = |rows| bellwether_store::PageLimit { rows, bytes: 200 };
    Limits {
        window_bytes: 700,
        response_bytes: 60,
        feed_page: page(4),
        catch_up_page: page(3),
        ..Limits::default()
    }
}

impl Scenario {
    fn new(limits: Limits) -> Self {
        let (leader, member) = (Fixture::new(), Fixture::new());
        let (hub, _) = hub(&member, limits);
        let streams = (0..STREAMS).map(|_| hub.open_stream().expect("room")).collect();
        let model = Model { revision: 1, ..Model::default() };
        Self { leader, member, cut_off: false, model, hub, streams, watched: Vec::new() }
    }

    fn apply(&mut self, commands: Vec<Command>) {
        if !self.cut_off {
            self.member.apply(commands.clone());
        }
        self.leader.apply(commands);
    }

    async fn step(&mut self, step: &HistoryStep) {
        match step {
            HistoryStep::Entry(writes) => {
                let commands = writes.iter().map(|write| self.model.command(write)).collect();
                self.apply(commands);
            }
            HistoryStep::Compact(percent) => {
                let upto = self.model.revision * u64::from(*percent) / 100;
                if upto > self.model.compacted {
                    self.model.compacted = upto;
                    self.apply(vec![compact(upto)]);
                }
            }
            HistoryStep::Flush => self.member.flush().await,
            HistoryStep::CutOff => self.cut_off = true,
            HistoryStep::Install => {
                self.member.install(&self.leader).await;
                self.cut_off = false;
            }
            HistoryStep::Feed => feed_all(&self.hub),
            HistoryStep::FeedOnePage => drop(self.hub.feed_page()),
            HistoryStep::Watch { stream, subject, start } => {
                self.watch(stream.index(STREAMS), subject, start)
            }
            HistoryStep::Cancel { stream, watch } => self.cancel(stream.index(STREAMS), watch),
            HistoryStep::Bookmark(stream) => self.streams[stream.index(STREAMS)].ask_progress(),
            HistoryStep::Read(stream, count) => {
                let stream = stream.index(STREAMS);
                for _ in 0..*count {
                    let Some(delivery) = take(&self.streams[stream]) else { break };
                    self.receive(stream, delivery);
                }
            }
        }
    }

    fn watch(&mut self, stream: usize, subject: &Subject, start: &Start) {
        let current = self.member.store.revision();
        let asked = match start {
            Start::Now => None,
            Start::At(percent) => Some((current * u64::from(*percent) / 100).max(1)),
        };
        let id = self.streams[stream].create(spec(subject.clone(), asked)).expect("room").id;
        let start = asked.unwrap_or(current + 1);
        let (subject, from_now, received) = (subject.clone(), start > current, Vec::new());
        self.watched.push(WatchRecord { stream, id, subject, start, from_now, received, last: 0, end: None });
    }

    fn cancel(&mut self, stream: usize, watch: &Index) {
        let live =
            self.watched.iter_mut().filter(|watched| watched.stream == stream && watched.end.is_none());
        let mut live: Vec<&mut WatchRecord> = live.collect();
        if live.is_empty() {
            return;
        }
        let chosen = watch.index(live.len());
        assert!(self.streams[stream].cancel(live[chosen].id));
        live[chosen].end = Some(End::Cancelled);
    }

    fn receive(&mut self, stream: usize, delivery: Delivery) {
        let mut live: Vec<&mut WatchRecord> = self
            .watched
            .iter_mut()
            .filter(|watched| watched.stream == stream && watched.end.is_none())
            .collect();
        let place = |id: i64| live.iter().position(|watched| watched.id == id).expect("a live watch");
        match delivery {
            Delivery::Events { id, events, revision, .. } => {
                let place = place(id);
                let watched = &mut live[place];
                let received = decode_model_events(&events);
                let first = received.first().expect("events").revision;
                assert!(first > watched.last, "a revision in two responses");
                watched.last = received.last().expect("events").revision;
                watched.received.extend(received);
                watched.check_upto(&self.model, revision);
            }
            Delivery::Progress { id: None, revision } => {
                live.iter().for_each(|watched| watched.check_upto(&self.model, revision));
            }
            Delivery::Progress { id: Some(_), .. } => panic!("nobody asked for it"),
            Delivery::Compacted { id, oldest } => {
                let place = place(id);
                live[place].end = Some(End::Compacted(oldest));
            }
        }
    }

    /// Reads all streams to the end and checks that each watch received everything.
    fn check(&mut self) {
        feed_all(&self.hub);
        for stream in 0..STREAMS {
            while let Some(delivery) = take(&self.streams[stream]) {
                self.receive(stream, delivery);
            }
        }
        let revision = self.member.store.revision();
        for watched in &self.watched {
            match watched.end {
                None => watched.check_upto(&self.model, revision),
                Some(End::Cancelled) => watched.check_prefix(&self.model, revision),
                Some(End::Compacted(oldest)) => {
                    watched.check_prefix(&self.model, revision);
                    assert!(oldest <= self.model.compacted);
                    // The cancelled watch must have missed events, or have asked for compacted ones.
                    let missing = self.model.events(&watched.subject, watched.start, revision);
                    assert!(missing.len() > watched.received.len() || watched.start < oldest);
                }
            }
        }
        assert_eq!(self.hub.inner.state.lock().window_bytes(), 0, "nobody is behind");
    }
}

impl WatchRecord {
    fn check_upto(&self, model: &Model, revision: Revision) {
        // The watch may already have received newer revisions.
        let expected = model.events(&self.subject, self.start, revision.max(self.last));
        self.compare(model, &expected);
    }

    fn check_prefix(&self, model: &Model, revision: Revision) {
        let expected = model.events(&self.subject, self.start, revision);
        let whole = expected.get(self.received.len()).is_none_or(|next| next.revision > self.last);
        assert!(whole, "a revision was cut");
        self.compare(model, &expected[..self.received.len()]);
    }

    fn compare(&self, model: &Model, expected: &[ModelEvent]) {
        let bare = |event: &ModelEvent| ModelEvent { previous: None, ..event.clone() };
        let all_bare = |events: &[ModelEvent]| events.iter().map(bare).collect::<Vec<_>>();
        assert_eq!(all_bare(&self.received), all_bare(expected), "watch of {:?}", self.subject);
        for (received, expected) in self.received.iter().zip(expected) {
            // The replaced value may have been compacted before the event was made.
            let gone = received.previous.is_none() && received.revision <= model.compacted;
            assert!(gone || received.previous == expected.previous, "{received:?} instead of {expected:?}");
        }
    }
}

fn decode_model_events(events: &[Bytes]) -> Vec<ModelEvent> {
    let happened = decode(events).into_iter().map(|event| {
        let is_put = event.r#type() == EventType::Put;
        let kv = event.kv.expect("a key");
        ModelEvent {
            revision: kv.mod_revision.cast_unsigned(),
            key: kv.key,
            value: is_put.then_some(kv.value),
            previous: event.prev_kv.map(|kv| kv.value),
        }
    });
    happened.collect()
}

fn run_history(limits: Limits, steps: Vec<HistoryStep>) -> Scenario {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(async {
        let mut scenario = Scenario::new(limits);
        for step in &steps {
            scenario.step(step).await;
        }
        scenario.check();
        scenario
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_watcher_receives_exactly_its_events(steps in proptest::collection::vec(step(), 1..80)) {
        run_history(small_limits(), steps);
    }

    #[test]
    fn no_compaction_overtakes_a_watcher_that_was_there(steps in proptest::collection::vec(step(), 1..80)) {
        // A snapshot from another member may lack changes that are compacted there.
        let own = steps.into_iter().filter(|step| !matches!(step, HistoryStep::CutOff | HistoryStep::Install));
        let scenario = run_history(Limits { window_bytes: usize::MAX, ..small_limits() }, own.collect());
        let overtaken = |watched: &&WatchRecord| watched.from_now && matches!(watched.end, Some(End::Compacted(_)));
        assert_eq!(scenario.watched.iter().filter(overtaken).count(), 0);
    }
}
