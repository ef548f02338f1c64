//! Random histories, compared with the model.

use std::collections::BTreeMap;

use super::model::Model;
use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

#[derive(Clone, Debug)]
enum Event {
    Entry(Vec<Command>),
    Membership(Vec<u8>),
    Blank,
    /// Apply an entry with a mark, after which replicas are compared.
    Mark,
    /// Flush the entries that are durable in the log: all except this many.
    Flush(u64),
    /// Write a checkpoint of the index, for later restarts.
    Checkpoint,
    /// Restart. Only the tail is lost, and the log brings it back.
    Crash,
    /// Continue with a second store, which is filled by a snapshot.
    Snapshot,
}

fn key() -> impl Strategy<Value = Bytes> {
    "[a-f]{1,2}".prop_map(Bytes::from)
}

fn precondition() -> impl Strategy<Value = Option<Precondition>> {
    let is = prop_oneof![(0u64..40).prop_map(Is::ModRevision), any::<bool>().prop_map(Is::Exists)];
    proptest::option::weighted(0.2, is.prop_map(|is| Precondition { is: Some(is) }))
}

/// A command, often with an idempotency key. There are few keys, so commands are repeated.
fn command() -> impl Strategy<Value = Command> {
    (plain_command(), proptest::option::weighted(0.3, (0u8..30, 0u8..2))).prop_map(
        |(command, idempotency)| match idempotency {
            Some((key, what)) => keyed(key, what, command),
            None => command,
        },
    )
}

fn plain_command() -> impl Strategy<Value = Command> {
    let on_key = prop_oneof![
        1 => (key(), -9i64..9).prop_map(|(key, by)| Op::Increment(Increment { key, by })),
        4 => put_op().prop_map(Op::Put),
        2 => (key(), any::<bool>()).prop_map(|(key, prev_kv)| {
            Op::Delete(Delete { key, range_end: Bytes::new(), prev_kv })
        }),
    ];
    let range_end = prop_oneof![3 => key(), 1 => Just(Bytes::from_static(&[0]))];
    prop_oneof![
        8 => (on_key, precondition()).prop_map(|(op, precondition)| Command { precondition, ..Command::from(op) }),
        1 => (key(), range_end).prop_map(|(key, range_end)| delete(key, range_end)),
        1 => (0u64..60).prop_map(compact),
        2 => txn().prop_map(|txn| Command::from(Op::Txn(txn))),
        3 => lease_op().prop_map(Command::from),
    ]
}

fn lease() -> impl Strategy<Value = i64> {
    1i64..4
}

fn put_op() -> impl Strategy<Value = Put> {
    (key(), any::<[u8; 2]>(), prop_oneof![2 => Just(0), 1 => lease()], any::<bool>()).prop_map(
        |(key, value, lease, prev_kv)| Put {
            key,
            value: match value[0] {
                ..50 => value[1].to_string().into(),
                // The database compresses these.
                50..120 => value.repeat(100).into(),
                _ => Bytes::copy_from_slice(&value),
            },
            lease,
            prev_kv,
            ..Put::default()
        },
    )
}

fn lease_op() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => (lease(), 1i64..9).prop_map(|(id, ttl_s)| Op::LeaseGrant(LeaseGrant { id, ttl_s })),
        1 => lease().prop_map(|id| Op::LeaseRenew(LeaseRenew { id })),
        1 => lease().prop_map(|id| Op::LeaseRevoke(LeaseRevoke { id })),
        1 => (0u64..40_000).prop_map(|until_ms| Op::LeaseExpire(LeaseExpire { ids: vec![1, 2, 3], until_ms })),
        1 => Just(Op::LeaseTick(LeaseTick {})),
    ]
}

fn txn() -> impl Strategy<Value = Txn> {
    let compare = (key(), 0i64..3).prop_map(|(key, version)| Compare {
        key,
        with: Some(With::Version(version)),
        ..Compare::default()
    });
    (compare, branch(), branch()).prop_map(|(compare, success, failure)| Txn {
        compares: vec![compare],
        success,
        failure,
    })
}

/// A branch that puts each key at most once, as the API demands. The branch may also delete the key
/// before or after.
fn branch() -> impl Strategy<Value = Vec<TxnOp>> {
    let changes = proptest::collection::vec((put_op(), any::<bool>()), 0..4);
    (changes, any::<bool>()).prop_map(|(changes, reads)| {
        let mut seen = std::collections::BTreeSet::new();
        let changes = changes.into_iter().filter(|(put, deletes)| *deletes || seen.insert(put.key.clone()));
        let changes = changes.map(|(put, deletes)| match deletes {
            true => txn_op::Op::Delete(Delete {
                key: put.key.clone(),
                range_end: Bytes::new(),
                prev_kv: put.prev_kv,
            }),
            false => txn_op::Op::Put(put),
        });
        let from_the_first = Bytes::from_static(&[0]);
        let read = pb::Range { key: from_the_first.clone(), range_end: from_the_first, ..Default::default() };
        let read = reads.then_some(txn_op::Op::Range(read));
        changes.chain(read).map(|op| TxnOp { op: Some(op) }).collect()
    })
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        12 => proptest::collection::vec(command(), 1..5).prop_map(Event::Entry),
        1 => any::<[u8; 3]>().prop_map(|bytes| Event::Membership(bytes.to_vec())),
        1 => Just(Event::Blank),
        2 => Just(Event::Mark),
        3 => (0u64..4).prop_map(Event::Flush),
        1 => Just(Event::Checkpoint),
        2 => Just(Event::Crash),
        1 => Just(Event::Snapshot),
    ]
}

/// The store under test, a second store that is never flushed, and the model.
struct World {
    fixture: Fixture,
    twin: Fixture,
    model: Model,
    log: Vec<Event>,
    marks: tokio::sync::mpsc::Receiver<MarkedState>,
    /// The state hash of the second store right after each mark.
    marked: BTreeMap<LogId, StateHash>,
}

impl World {
    fn new() -> Self {
        let fixture = Fixture::new();
        let marks = fixture.store.follow_marks();
        let (twin, model, log, marked) = (Fixture::new(), Model::default(), Vec::new(), BTreeMap::new());
        Self { fixture, twin, model, log, marks, marked }
    }

    async fn take(&mut self, event: &Event) {
        match event {
            Event::Entry(commands) => {
                self.model.lease_clock_ms = lease_clock_ms(self.fixture.next);
                self.model.time_ms = time_ms(self.fixture.next);
                let expected: Vec<_> = commands.iter().map(|command| self.model.apply(command)).collect();
                let replies = self.fixture.apply(commands.clone());
                assert_eq!(replies, expected);
                self.twin.apply(commands.clone());
                self.log.push(event.clone());
            }
            Event::Membership(_) | Event::Blank => {
                replay(&mut self.fixture, event);
                replay(&mut self.twin, event);
                self.log.push(event.clone());
            }
            Event::Mark => {
                replay(&mut self.fixture, event);
                replay(&mut self.twin, event);
                let (at, hash) = self.twin.store.state_hash().expect("hashes");
                self.marked.insert(at.expect("an entry was applied"), hash);
                self.log.push(event.clone());
            }
            Event::Flush(behind) => {
                if let Some(upto) = self.fixture.next.checked_sub(1 + behind) {
                    let before = self.fixture.store.durable().last.map(|last| last.index);
                    self.fixture.store.log_is_durable_upto(upto);
                    self.fixture.store.flush().await.expect("flushes");
                    assert_eq!(
                        self.fixture.store.durable().last.map(|last| last.index),
                        before.max(Some(upto))
                    );
                }
            }
            Event::Checkpoint => self.fixture.store.checkpoint().await.expect("a checkpoint"),
            Event::Crash => self.crash().await,
            Event::Snapshot => self.move_to_snapshot().await,
        }
    }

    /// Crashes and restarts the store. The log replays the entries that the database lacks.
    async fn crash(&mut self) {
        let fixture = std::mem::replace(&mut self.fixture, Fixture::new());
        let durable = fixture.store.durable();
        self.fixture = fixture.crash();
        self.marks = self.fixture.store.follow_marks();
        assert_eq!(self.fixture.store.applied(), durable);
        checkpoints::same_as_all_rows(&self.fixture.store);
        for event in &self.log[self.fixture.next as usize..] {
            replay(&mut self.fixture, event);
        }
    }

    async fn move_to_snapshot(&mut self) {
        let mut other = Fixture::new();
        other.apply(vec![put("left over", "from before")]);
        self.fixture.flush_all().await;
        snapshots::copy(&self.fixture.store, &other.store).await;
        other.next = self.fixture.next;
        self.fixture = other;
        self.marks = self.fixture.store.follow_marks();
    }

    fn check(&mut self) {
        while let Ok(marked) = self.marks.try_recv() {
            let at = marked.at;
            assert_eq!(marks::hash(marked), self.marked[&at], "at the mark {at}");
        }
        self.model.check(&self.fixture.store);
        range_history::check_pages(&self.fixture.store);
        assert_eq!(self.fixture.store.applied(), self.twin.store.applied());
        let hashes = [&self.fixture, &self.twin].map(|fixture| fixture.store.state_hash().expect("hashes"));
        assert_eq!(hashes[0], hashes[1]);
    }
}

fn replay(fixture: &mut Fixture, event: &Event) {
    match event {
        Event::Entry(commands) => drop(fixture.apply(commands.clone())),
        Event::Membership(bytes) => {
            let at = fixture.next_id();
            fixture.store.apply_membership(at, bytes.clone().into()).expect("applies");
        }
        Event::Blank => {
            let at = fixture.next_id();
            fixture.store.apply_blank(at).expect("applies");
        }
        Event::Mark => drop(fixture.apply_one(mark(7))),
        Event::Flush(_) | Event::Checkpoint | Event::Crash | Event::Snapshot => {
            unreachable!("not in the log")
        }
    }
}

fn seed() -> u64 {
    let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("TEST_SEED must be a number"));
    println!("reproduce: TEST_SEED={seed}");
    seed
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 96,
        rng_seed: RngSeed::Fixed(seed()),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_store_does_what_the_model_does(events in proptest::collection::vec(event(), 1..50)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(async {
            let mut world = World::new();
            for event in &events {
                world.take(event).await;
                world.check();
            }
            // The removal of all compacted rows changes no result.
            world.fixture.flush_all().await;
            compaction::sweep_to_the_end(&world.fixture).await;
            world.check();
            checkpoints::same_as_all_rows(&world.fixture.store);
            // This restart has only the database.
            world.fixture = world.fixture.crash();
            world.check();

            // Keys that outlive a compaction leave no trace in memory.
            compaction::compact_everything(&mut world.fixture).await;
            world.fixture.apply_one(delete("\0", "\0"));
            compaction::compact_everything(&mut world.fixture).await;
            checkpoints::same_as_all_rows(&world.fixture.store);
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_missing_row_is_noticed_by_the_hash() {
    // The counter-test for equal hashes: stores that differ in one row have different hashes.
    let (mut one, mut other) = (Fixture::new(), Fixture::new());
    one.apply(vec![put("a", "1"), put("b", "2")]);
    other.apply(vec![put("a", "1"), put("b", "3")]);
    assert_ne!(one.store.state_hash().expect("hashes"), other.store.state_hash().expect("hashes"));
}
