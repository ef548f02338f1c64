//! Runs a group of [`Instance`]s against a model of the cluster, in a seeded random order and with faults.
//!
//! A step is one thing that happens to one instance: its program gets ready or fails, a request is answered, or it reads
//! the folder. Between the steps, releases arrive, instances are killed and paused, leases expire, the quorum is lost,
//! writes have an unknown outcome, the history is compacted, and a database that
//! every start needs goes down.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::cli::group::FolderMark;

const HISTORIES: u64 = 500;
const STEPS_WITH_FAULTS: usize = 600;
/// Far more than a group needs to come to rest.
const STEPS_TO_REST: usize = 1500;
const INSTANCES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Values {
    Good(u64),
    Crash(u64),
    NeverReady(u64),
    /// It passes the readiness command, and exits before it has settled.
    LateCrash(u64),
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Ready,
    Settled,
    Stopping,
    Searching,
}

/// A request under way.
enum Pending {
    Queued,
    /// It was carried out, and the reply has not arrived.
    Replied(Event<Values>),
    Asked(Request),
}

struct Process {
    instance: Instance<Values>,
    identity: Identity,
    values: Values,
    phase: Phase,
    has_settled: bool,
    joined_at: u64,
    /// It was stopped for a release, and has not been ready since.
    is_down_for_release: bool,
    pending: Option<Pending>,
    /// The version of the attempt that its last claim has read.
    seen: u64,
    read_at: u64,
    is_paused: bool,
}

struct World {
    random: SmallRng,
    has_probe: bool,
    /// Otherwise only the lease of a killed process ends.
    loses_leases: bool,
    /// The values at each revision, from 1 on.
    history: Vec<Values>,
    oldest: u64,
    has_quorum: bool,
    attempt: Option<Attempt>,
    attempt_version: u64,
    /// The first holds the lock.
    queue: VecDeque<Identity>,
    processes: Vec<Option<Process>>,
    started: u32,
    /// The steps so far, which stand for the store's revision.
    clock: u64,
    /// No start works, whatever its variables.
    is_database_down: bool,
    has_database_failed: bool,
    /// The processes that have restarted for each revision that never gets ready, since the last retry.
    triers: BTreeMap<u64, BTreeSet<u32>>,
    seen_cases: BTreeSet<&'static str>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut world = Self {
            has_probe: random.random_bool(0.7),
            loses_leases: random.random_bool(0.5),
            random,
            history: vec![Values::Good(0)],
            oldest: 1,
            has_quorum: true,
            attempt: None,
            attempt_version: 0,
            queue: VecDeque::new(),
            processes: Vec::from_iter((0..INSTANCES).map(|_| None)),
            started: 0,
            clock: 0,
            is_database_down: false,
            has_database_failed: false,
            triers: BTreeMap::new(),
            seen_cases: BTreeSet::new(),
        };
        world.run_to_rest();
        world
    }

    fn revision(&self) -> u64 {
        self.history.len() as u64
    }

    fn reading(&self, revision: u64) -> Reading<Values> {
        let folders = vec![FolderMark { prefix: "web/".to_owned(), keys: 1, newest: revision }];
        let values = self.history[revision as usize - 1];
        let variables = if values == Values::Refused { Err("refused".to_owned()) } else { Ok(values) };
        Reading { release: Release { revision, folders }, read_at: self.clock, variables }
    }

    fn config(&self, revision: u64) -> Option<Config<Values>> {
        let Reading { release, variables, .. } = self.reading(revision);
        Some(Config { release, variables: variables.ok()? })
    }

    fn write_attempt(&mut self, attempt: Attempt) {
        self.attempt = Some(attempt);
        self.attempt_version += 1;
    }

    fn conclude(&mut self, conclusion: Option<(Attempt, Outcome)>) {
        if let Some((attempt, outcome)) = conclusion.filter(|(it, _)| self.attempt.as_ref() == Some(it)) {
            self.seen_cases.extend(matches!(outcome, Outcome::Down { .. }).then_some("down"));
            self.write_attempt(Attempt { outcome, ..attempt });
        }
    }

    fn retry(&mut self) {
        let Some(attempt) = self.attempt.clone().filter(Attempt::is_unsuccessful) else { return };
        let is_alive = self.processes.iter().flatten().any(|it| it.identity == attempt.instance);
        if attempt.outcome != Outcome::Open || !is_alive {
            self.triers.clear();
            self.write_attempt(Attempt { outcome: Outcome::Lifted, ..attempt });
        }
    }

    fn disturb(&mut self) {
        let (slot, next) = (self.random.random_range(0..INSTANCES), self.revision());
        match self.random.random_range(0..15) {
            0 | 1 => self.history.push(Values::Good(next)),
            2 => self.history.push(Values::Crash(next)),
            3 if self.has_probe => self.history.push(Values::NeverReady(next)),
            4 if self.has_probe => self.history.push(Values::LateCrash(next)),
            5 => self.history.push(Values::Refused),
            // An undo, or a write that changes no variable.
            6 => self
                .history
                .push(self.history[self.history.len().saturating_sub(1 + slot % 2).min(next as usize - 1)]),
            7 => self.processes[slot] = None,
            8 | 9 => self.processes[slot].iter_mut().for_each(|it| it.is_paused = !it.is_paused),
            10 => self.has_quorum = !self.has_quorum || self.random.random_bool(0.5),
            11 => self.oldest = self.revision(),
            12 => self.retry(),
            13 if self.loses_leases => drop(self.queue.pop_front()),
            14 => self.is_database_down = !self.is_database_down && self.random.random_bool(0.5),
            _ => {}
        }
    }

    fn step(&mut self, has_faults: bool) {
        self.clock += 1;
        // The lease of a process that has ended expires.
        let is_alive = |holder: &Identity| self.processes.iter().flatten().any(|it| it.identity == *holder);
        if self.has_quorum && self.queue.front().is_some_and(|holder| !is_alive(holder)) {
            self.queue.pop_front();
        }

        let slot = self.random.random_range(0..INSTANCES);
        let Some(mut process) = self.processes[slot].take() else {
            return self.processes[slot] = self.spawn();
        };
        let is_up = !matches!(process.phase, Phase::Stopping | Phase::Searching);
        let event = match self.random.random_range(0..4) {
            _ if process.is_paused => None,
            0 => self.program_event(&mut process),
            1 if process.phase != Phase::Searching && process.read_at < self.revision() => {
                process.read_at = self.random.random_range(process.read_at + 1..=self.revision());
                Some(Event::Read(self.reading(process.read_at)))
            }
            _ if is_up && self.has_quorum => self.serve(&mut process, has_faults),
            _ => None,
        };

        if event.is_none_or(|event| self.deliver(&mut process, event)) {
            self.processes[slot] = Some(process);
        }
        let down = self.processes.iter().flatten().filter(|it| it.is_down_for_release).count();
        assert!(down <= 1 || self.loses_leases, "{down} instances are down for a release");
    }

    /// As a supervisor does.
    fn spawn(&mut self) -> Option<Process> {
        let config = self.config(self.revision())?;
        self.started += 1;
        let identity = Identity { id: self.started.to_string(), host: String::new(), pid: self.started };
        Some(Process {
            values: config.variables,
            instance: Instance::new(config, Some(identity.clone()), self.has_probe),
            identity,
            phase: Phase::Starting,
            has_settled: false,
            joined_at: self.clock,
            is_down_for_release: false,
            pending: None,
            seen: 0,
            read_at: self.revision(),
            is_paused: false,
        })
    }

    fn program_event(&mut self, process: &mut Process) -> Option<Event<Values>> {
        Some(match (process.phase, process.values) {
            (Phase::Stopping, _) => Event::Stopped,
            (Phase::Searching, _) => {
                let attempt = self.attempt.as_ref().filter(|_| self.has_quorum);
                let revision = attempt.and_then(Attempt::way_back).map(|it| it.revision);
                let found = revision.filter(|it| *it >= self.oldest).and_then(|it| self.config(it));
                self.seen_cases.insert(if found.is_some() { "way back found" } else { "way back missing" });
                Event::WayBack(found)
            }
            (Phase::Starting, Values::Crash(_)) | (Phase::Ready, Values::LateCrash(_)) => Event::Exited(1),
            (Phase::Starting, _) if self.is_database_down => {
                self.has_database_failed = true;
                Event::Exited(1)
            }
            (Phase::Starting, Values::NeverReady(_)) => Event::NotReady,
            (Phase::Starting, _) => {
                process.phase = Phase::Ready;
                process.is_down_for_release = false;
                Event::Ready
            }
            (Phase::Ready, _) => {
                process.phase = Phase::Settled;
                process.has_settled = true;
                Event::Settled
            }
            (Phase::Settled, _) => return None,
        })
    }

    /// Takes the process's request one step further.
    fn serve(&mut self, process: &mut Process, has_faults: bool) -> Option<Event<Values>> {
        let has_lock = self.queue.front() == Some(&process.identity);
        let reply = match process.pending.take()? {
            Pending::Replied(event) => return Some(event),
            Pending::Queued | Pending::Asked(Request::Claim) if !has_lock => {
                if !self.queue.contains(&process.identity) {
                    self.queue.push_back(process.identity.clone());
                }
                process.pending = Some(Pending::Queued);
                return None;
            }
            Pending::Queued | Pending::Asked(Request::Claim) => {
                process.seen = self.attempt_version;
                let all = self.processes.iter().flatten().chain([&*process]);
                let last_join = all.filter(|it| it.instance.is_ready()).map(|it| it.joined_at).max();
                let mut peers = Peers { attempt: self.attempt.clone(), last_join, ..Peers::default() };
                self.processes
                    .iter()
                    .flatten()
                    .filter_map(|it| it.instance.status())
                    .for_each(|it| peers.add(it));
                Event::Turn(self.reading(self.revision()), Box::new(peers))
            }
            Pending::Asked(Request::Record(attempt)) => {
                let is_unknown = has_faults && self.random.random_bool(0.1);
                let is_applied = has_lock && process.seen == self.attempt_version;
                if is_applied && (!is_unknown || self.random.random_bool(0.5)) {
                    self.write_attempt(attempt);
                }
                Event::Recorded(is_applied && !is_unknown)
            }
            Pending::Asked(Request::Finish(attempt)) => {
                self.conclude(attempt);
                self.queue.retain(|it| *it != process.identity);
                Event::TurnOver
            }
            Pending::Asked(Request::AwaitPeers { .. }) => {
                self.seen_cases.insert("blocked");
                Event::PeersChanged
            }
            Pending::Asked(Request::AwaitRetry) if process.seen != self.attempt_version => Event::TurnOver,
            waiting @ Pending::Asked(Request::AwaitRetry) => {
                process.pending = Some(waiting);
                return None;
            }
        };
        process.pending = Some(Pending::Replied(reply));
        None
    }

    /// Returns whether the process goes on.
    fn deliver(&mut self, process: &mut Process, event: Event<Values>) -> bool {
        if let Event::Turn(reading, _) = &event {
            process.read_at = reading.release.revision;
        }
        let is_confirmation = matches!(event, Event::Recorded(true));

        for action in process.instance.handle(event) {
            match action {
                Action::Start(config, start, _) => {
                    process.values = config.variables;
                    process.phase = Phase::Starting;
                    self.seen_cases.extend((start == Start::WayBack).then_some("way back"));
                    if start == Start::Release
                        && matches!(config.variables, Values::Crash(_) | Values::NeverReady(_))
                    {
                        let triers = self.triers.entry(config.release.revision).or_default();
                        assert!(triers.insert(process.identity.pid), "an instance tries a bad release again");
                        assert!(triers.len() == 1 || self.loses_leases, "{triers:?} try one bad release");
                    }
                }
                Action::Stop(None) => process.phase = Phase::Stopping,
                Action::Stop(Some(next)) => {
                    assert!(is_confirmation, "a program is stopped without an attempt");
                    assert_ne!(next.variables, process.values, "a restart changes nothing");
                    process.phase = Phase::Stopping;
                    process.is_down_for_release = true;
                }
                Action::FindWayBack => process.phase = Phase::Searching,
                Action::Exit(_) => {
                    assert!(
                        !process.has_settled || self.is_database_down,
                        "it gives up although it has a way back"
                    );
                    self.conclude(process.instance.concluded_attempt().filter(|_| self.has_quorum));
                    return false;
                }
                Action::Ask(request) => {
                    if matches!(request, Request::AwaitPeers { keeps_lock: false }) {
                        self.queue.retain(|it| *it != process.identity);
                    }
                    if matches!(request, Request::AwaitRetry) {
                        self.seen_cases.insert("halt");
                        self.queue.retain(|it| *it != process.identity);
                    }
                    process.pending = Some(Pending::Asked(request));
                }
            }
        }
        true
    }

    fn run_to_rest(&mut self) {
        self.has_quorum = true;
        self.is_database_down = false;
        self.processes.iter_mut().flatten().for_each(|it| it.is_paused = false);
        (0..STEPS_TO_REST).for_each(|_| self.step(false));
    }

    fn assert_all_current(&self) {
        for process in &self.processes {
            let process = process.as_ref().expect("it runs");
            let found = (Some(&process.values), process.instance.state());
            let wanted = (self.history.last(), (State::Current, None));
            assert_eq!(found, wanted, "after {:?} and {:?}", self.history, self.attempt);
        }
        assert!(self.queue.is_empty(), "somebody keeps the lock");
    }
}

fn explore(seed: u64) -> BTreeSet<&'static str> {
    let mut world = World::new(seed);
    let calm = world.random.random_range(3..40);
    for _ in 0..STEPS_WITH_FAULTS {
        if world.random.random_ratio(1, calm) {
            world.disturb();
        }
        world.step(true);
    }
    world.run_to_rest();

    if !matches!(world.history.last(), Some(Values::Good(_))) {
        world.history.push(Values::Good(world.revision()));
        world.run_to_rest();
    }
    // Only an instance that has ended in its turn, or the database, may halt a good release.
    if world
        .attempt
        .as_ref()
        .is_some_and(|attempt| attempt.outcome == Outcome::Open || world.has_database_failed)
    {
        world.retry();
        world.run_to_rest();
    }
    world.assert_all_current();
    world.seen_cases
}

#[test]
fn a_group_survives_bad_releases_and_faults() {
    let first = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut seen_cases = BTreeSet::new();
    for seed in first..first + HISTORIES {
        let cases = std::panic::catch_unwind(|| explore(seed));
        seen_cases.extend(cases.unwrap_or_else(|_| {
            panic!("reproduce: TEST_SEED={seed} cargo test --workspace --lib a_group_survives")
        }));
    }
    assert_eq!(
        Vec::from_iter(seen_cases),
        ["blocked", "down", "halt", "way back", "way back found", "way back missing"]
    );
}
