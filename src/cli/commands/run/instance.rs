//! The decisions of `run`: when to restart the program, with which variables, and when to give up.
//!
//! An [`Instance`] takes [`Event`]s and returns [`Action`]s. It has no clock, process or connection, so that a test can
//! explore the ways in which the instances of a group meet. `driver` connects it to the world.
//!
//! **The way back.** A start is on probation until it has *settled*: it is ready, and has run for ten seconds. If a
//! start for a release fails before that, it is tried once more, and then the previous variables are.
//!
//! **Turns.** In a group, a restart needs the group's lock, and is recorded as an [`Attempt`] before the program is
//! stopped. The lock is kept until the program is ready again, with the new variables or the previous ones. An attempt
//! that has not become ready halts every instance that gets the lock later, until the folders change. For example:
//!
//! ```text
//! a: Claim, Record, Stop, Start, exit 1, Start, exit 1, Start (previous), ready, Finish (failed)
//! b: Claim .......................................................................... AwaitRetry
//! ```
//!
//! **No healthy instance is risked while another is missing.** The holder of the lock waits while another instance is
//! not ready. If an attempt has failed even with the previous variables, no start may work at all, for example because
//! a database is down. Each release would then cost one more instance, so the holder waits until a new one is ready.
//! It gives up the lock meanwhile if the other instance needs that, to take a correction or to record a late failure.
//!
//! No event of the cluster stops a program, except the confirmation of its own attempt.

#[cfg(test)]
mod exploration;

use std::fmt::{self, Display, Formatter};

use crate::cli::group::{Attempt, Identity, Outcome, Release, State, Status};

/// The variables that a program can get, and where they come from.
#[derive(Clone)]
pub(super) struct Config<V> {
    pub release: Release,
    pub variables: V,
}

/// The result of a read of the folders.
#[derive(Clone)]
pub(super) struct Reading<V> {
    pub release: Release,
    /// The store's revision at the read.
    pub read_at: u64,
    /// The error says why they are refused.
    pub variables: Result<V, String>,
}

/// A summary of the group's keys.
#[derive(Default)]
pub(super) struct Peers {
    pub attempt: Option<Attempt>,
    /// Whether another instance is not ready.
    pub is_one_starting: bool,
    /// Whether such an instance has old variables, and so needs the lock to become ready.
    pub is_one_starting_behind: bool,
    /// The releases that have made other instances go back.
    pub failures: Vec<Release>,
    /// The revision at which the newest of the ready instances has joined.
    pub last_join: Option<u64>,
}

impl Peers {
    /// Adds another instance.
    pub(super) fn add(&mut self, status: Status) {
        self.is_one_starting |= !status.ready;
        self.is_one_starting_behind |= !status.ready && status.runs != status.read.revision;
        self.failures.extend((status.state == State::Failed).then_some(status.read));
    }
}

/// Between [`Action::Stop`] or [`Action::FindWayBack`] and its answer, only [`Event::Read`] may come.
pub(super) enum Event<V> {
    Read(Reading<V>),
    /// The readiness command has succeeded. Without one, the program has settled.
    Ready,
    /// The time for the readiness command is over.
    NotReady,
    /// The program is ready, and has run for ten seconds.
    Settled,
    /// The program has exited by itself.
    Exited(u8),
    /// Answers [`Action::Stop`].
    Stopped,
    /// Answers [`Action::FindWayBack`].
    WayBack(Option<Config<V>>),
    /// Answers [`Request::Claim`] with what was read under the lock.
    Turn(Reading<V>, Box<Peers>),
    /// Answers [`Request::Record`]: whether the write is known to have succeeded.
    Recorded(bool),
    /// Answers [`Request::Finish`] and [`Request::AwaitRetry`].
    TurnOver,
    /// Answers [`Request::AwaitPeers`].
    PeersChanged,
}

pub(super) enum Action<V> {
    /// Starts the program, because of the failure if there was one.
    Start(Config<V>, Start, Option<Fault>),
    /// Stops the program, for these variables, or because it is not ready.
    Stop(Option<Config<V>>),
    /// Reads the variables that the group ran before its latest attempt, unless that became ready.
    FindWayBack,
    Exit(Fault),
    /// Replaces the request that is under way.
    Ask(Request),
}

/// A request to the group.
pub(super) enum Request {
    /// Takes the lock unless it is held, and then reads the folders and the latest attempt.
    Claim,
    /// Writes the attempt, if the lock is still held and nobody has written one since the claim.
    Record(Attempt),
    /// Gives the attempt its outcome unless somebody has replaced it, and then releases the lock.
    Finish(Option<(Attempt, Outcome)>),
    /// Releases the lock, and waits until somebody changes the attempt.
    AwaitRetry,
    /// Waits until any key of the group changes. While it keeps the lock, the others need not watch the group.
    AwaitPeers { keeps_lock: bool },
}

/// The reason for a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    First,
    Release,
    SecondTry,
    WayBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Exited(u8),
    NotReady,
}

impl Display for Fault {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Exited(code) => write!(f, "the command exited with code {code}"),
            Fault::NotReady => f.write_str("the command was not ready within --ready-timeout"),
        }
    }
}

enum Program<V> {
    Starting,
    Ready,
    Settled,
    StoppingFor(Config<V>),
    StoppingUnready,
    /// It has failed, and there are no variables to return to yet.
    Down(Fault),
}

enum Turn {
    Idle,
    Claiming,
    Recording(Attempt),
    Holding,
    /// It waits until another instance is ready, or has recorded its failure.
    Blocked,
    Finishing,
    /// The group does not take this release, because of the attempt.
    Halted(Release, Attempt),
}

pub(super) struct Instance<V> {
    /// `None` outside a group.
    identity: Option<Identity>,
    has_probe: bool,
    newest: Reading<V>,
    /// The variables of the latest start.
    config: Config<V>,
    start: Start,
    program: Program<V>,
    /// The variables to return to, the newest last: those that settled last, and perhaps later ones that had not failed
    /// when they were replaced.
    fallbacks: Vec<Config<V>>,
    /// Whether the group may know variables to return to. That ends once this instance knows some itself.
    may_find_way_back: bool,
    /// The release that failed here. In a group, it is forgotten once an attempt records that, so that a retry counts.
    failed: Option<(Release, Fault)>,
    turn: Turn,
    /// The attempt for whose lost instance the last turn had to wait. It is kept until the next turn, because a status
    /// that changed in between would end the wait again and again.
    loss: Option<Attempt>,
    /// This instance's attempt, until its outcome is written.
    attempt: Option<Attempt>,
}

impl<V: Clone + PartialEq> Instance<V> {
    /// The caller makes the first start, with `config`.
    pub(super) fn new(config: Config<V>, identity: Option<Identity>, has_probe: bool) -> Self {
        let Config { release, variables } = config.clone();
        Self {
            may_find_way_back: identity.is_some(),
            identity,
            has_probe,
            newest: Reading { read_at: release.revision, release, variables: Ok(variables) },
            config,
            start: Start::First,
            program: Program::Starting,
            fallbacks: Vec::new(),
            failed: None,
            turn: Turn::Idle,
            loss: None,
            attempt: None,
        }
    }

    pub(super) fn handle(&mut self, event: Event<V>) -> Vec<Action<V>> {
        let action = match event {
            Event::Read(reading) => {
                self.newest = reading;
                None
            }
            Event::Ready => {
                self.program = Program::Ready;
                None
            }
            Event::Settled => {
                self.program = Program::Settled;
                self.fallbacks.clear();
                self.may_find_way_back = false;
                None
            }
            Event::NotReady => {
                self.program = Program::StoppingUnready;
                Some(Action::Stop(None))
            }
            Event::Exited(code) => Some(self.on_fault(Fault::Exited(code))),
            Event::Stopped => Some(self.on_stopped()),
            Event::WayBack(config) => Some(self.on_way_back(config)),
            Event::Turn(reading, peers) => self.on_turn(reading, *peers),
            Event::PeersChanged => {
                self.turn = Turn::Holding;
                None
            }
            Event::Recorded(is_written) => self.on_recorded(is_written),
            Event::TurnOver => {
                self.turn = Turn::Idle;
                if self.attempt.take().is_some_and(|attempt| self.fault_of(&attempt.release).is_some()) {
                    self.failed = None;
                }
                None
            }
        };
        action.into_iter().chain(self.advance()).collect()
    }

    /// The newest state of the folders that was read, and the revision whose variables the program has.
    pub(super) fn revisions(&self) -> (&Release, u64) {
        (&self.newest.release, self.config.release.revision)
    }

    /// Its report to its group, if it has one.
    pub(super) fn status(&self) -> Option<Status> {
        let ((read, runs), (state, reason)) = (self.revisions(), self.state());
        Some(Status {
            instance: self.identity.clone()?,
            read: read.clone(),
            runs,
            ready: self.is_ready(),
            state,
            reason,
        })
    }

    /// The state, with the reason if the instance is behind and stays so.
    pub(super) fn state(&self) -> (State, Option<String>) {
        if let Err(why) = &self.newest.variables {
            return (State::Refused, Some(why.clone()));
        }
        if self.next().is_none() {
            return (if self.is_ready() { State::Current } else { State::Starting }, None);
        }
        match (self.fault_of(&self.newest.release), &self.turn, &self.identity) {
            (Some(fault), ..) => (State::Failed, Some(fault.to_string())),
            (_, Turn::Halted(_, attempt), Some(identity)) => attempt.state_of(identity),
            _ if let Some(attempt) = &self.loss => {
                let remedy = "The group waits until a new instance is ready, or for rollout --retry";
                (State::Waiting, Some(format!("{}. {remedy}", attempt.reason())))
            }
            _ if self.is_ready() => (State::Waiting, None),
            _ => (State::Starting, None),
        }
    }

    /// This instance's attempt with its outcome, if that is known.
    pub(super) fn concluded_attempt(&self) -> Option<(Attempt, Outcome)> {
        let attempt = self.attempt.clone()?;
        let outcome = match self.fault_of(&attempt.release) {
            Some(fault) if matches!(self.program, Program::Down(_)) => {
                Outcome::Down { reason: fault.to_string() }
            }
            Some(_) if attempt.is_superseded_by(&self.newest.release) => Outcome::Lifted,
            Some(fault) => Outcome::Failed { reason: fault.to_string() },
            None if self.is_ready() => Outcome::Ready,
            None => return None,
        };
        Some((attempt, outcome))
    }

    /// Takes the next step towards the newest variables.
    fn advance(&mut self) -> Option<Action<V>> {
        if !matches!(self.program, Program::Starting | Program::Ready | Program::Settled) {
            return None;
        }
        if self.newest.variables.as_ref() == Ok(&self.config.variables) {
            self.config.release = self.newest.release.clone();
        }
        // A failure no longer counts once the folders have changed, even if a deletion brings their state back. The way
        // back may also lead to the very values that have failed, which work after all.
        let (newest, has_next) = (&self.newest.release, self.next().is_some());
        self.failed
            .take_if(|(failed, _)| if failed.is_same(newest) { !has_next } else { self.attempt.is_none() });

        let next = self.next();
        let has_failed = self.fault_of(&self.newest.release).is_some();
        if self.identity.is_none() {
            return next.filter(|_| !has_failed).map(|next| self.stop_for(next));
        }

        // A failure that no attempt records also needs a turn, in order to halt the others.
        let is_recorded = self.attempt.as_ref().is_some_and(|it| it.release.is_same(&self.newest.release));
        let needs_turn = next.is_some() && !(has_failed && is_recorded);
        match &self.turn {
            Turn::Halted(release, _) if release.is_same(&self.newest.release) => None,
            Turn::Idle | Turn::Holding | Turn::Halted(..) if needs_turn => {
                self.turn = Turn::Claiming;
                Some(Action::Ask(Request::Claim))
            }
            Turn::Halted(_, halt) => self.lift_if_superseded(halt.clone()),
            Turn::Holding if self.is_ready() || self.attempt.is_none() => {
                self.turn = Turn::Finishing;
                Some(Action::Ask(Request::Finish(self.concluded_attempt())))
            }
            _ => None,
        }
    }

    fn on_turn(&mut self, reading: Reading<V>, peers: Peers) -> Option<Action<V>> {
        assert!(matches!(self.turn, Turn::Claiming), "a turn answers a claim");
        self.newest = reading;
        self.turn = Turn::Holding;
        self.loss = None;
        let Peers { attempt: latest, is_one_starting, is_one_starting_behind, failures, last_join } = peers;
        let Some(next) = self.next() else {
            return latest.filter(|_| self.attempt.is_none()).and_then(|it| self.lift_if_superseded(it));
        };

        // An open attempt of its own is one whose write was not confirmed.
        let instance = self.identity.clone().expect("only a member claims a turn");
        let is_unconfirmed =
            |attempt: &Attempt| attempt.instance == instance && attempt.outcome == Outcome::Open;
        if let Some(halt) = latest.as_ref().filter(|it| it.halts(&next.release) && !is_unconfirmed(it)) {
            self.turn = Turn::Halted(next.release, halt.clone());
            self.attempt = None;
            self.failed = None;
            return Some(Action::Ask(Request::AwaitRetry));
        }

        let is_unreplaced =
            |it: &Attempt| matches!(it.outcome, Outcome::Down { .. }) && last_join <= Some(it.began_at);
        let loss = latest.clone().filter(is_unreplaced);
        let has_failed_elsewhere = failures.iter().any(|failed| failed.is_same(&next.release));
        let is_one_missing = self.is_ready() && (is_one_starting || loss.is_some());
        if self.fault_of(&next.release).is_none() && (has_failed_elsewhere || is_one_missing) {
            self.turn = Turn::Blocked;
            self.loss = loss;
            let keeps_lock = !has_failed_elsewhere && !is_one_starting_behind;
            return Some(Action::Ask(Request::AwaitPeers { keeps_lock }));
        }

        // An instance that has started during a halt may know only the variables that caused it.
        let is_unproven = self.may_find_way_back && !self.is_ready();
        let of_group = latest.as_ref().and_then(Attempt::way_back).filter(|_| is_unproven);
        let own = if self.is_worth_returning_to() { Some(&self.config) } else { self.fallbacks.last() };
        let attempt = Attempt {
            instance,
            release: next.release,
            began_at: self.newest.read_at,
            previous: of_group.or(own.map(|config| &config.release)).cloned(),
            outcome: Outcome::Open,
        };
        self.turn = Turn::Recording(attempt.clone());
        Some(Action::Ask(Request::Record(attempt)))
    }

    /// After an undo, nobody restarts, so no attempt replaces a failed one. That would halt the same deletion months later.
    fn lift_if_superseded(&mut self, attempt: Attempt) -> Option<Action<V>> {
        if !attempt.is_unsuccessful() || !attempt.is_superseded_by(&self.newest.release) {
            return None;
        }
        self.turn = Turn::Finishing;
        Some(Action::Ask(Request::Finish(Some((attempt, Outcome::Lifted)))))
    }

    fn on_recorded(&mut self, is_written: bool) -> Option<Action<V>> {
        let Turn::Recording(attempt) = std::mem::replace(&mut self.turn, Turn::Holding) else {
            unreachable!("only a record is confirmed");
        };
        if !is_written {
            return None;
        }

        // The folders may have changed during the write.
        let next = self.next().filter(|next| next.release.is_same(&attempt.release));
        let next = next.filter(|next| self.fault_of(&next.release).is_none());
        self.attempt = Some(attempt);
        next.map(|next| self.stop_for(next))
    }

    fn stop_for(&mut self, next: Config<V>) -> Action<V> {
        if self.is_worth_returning_to() {
            self.fallbacks.truncate(1);
            self.fallbacks.push(self.config.clone());
        }
        self.program = Program::StoppingFor(next.clone());
        Action::Stop(Some(next))
    }

    fn on_stopped(&mut self) -> Action<V> {
        let next = match &self.program {
            Program::StoppingFor(next) => next.clone(),
            Program::StoppingUnready => return self.on_fault(Fault::NotReady),
            _ => unreachable!("only a stop is confirmed"),
        };

        // The stop may have taken seconds, in which a bad release was undone. A member starts what it has recorded.
        let newest = self.newest_config().filter(|_| self.identity.is_none());
        self.start(newest.unwrap_or(next), Start::Release, None)
    }

    fn on_fault(&mut self, fault: Fault) -> Action<V> {
        if fault == Fault::Exited(0) && !self.is_ready() && self.start != Start::WayBack {
            // That ends the run as it should, but the group must learn why the release got no further.
            self.failed = Some((self.config.release.clone(), fault));
        }
        let is_final = matches!(self.program, Program::Settled) || fault == Fault::Exited(0);
        self.program = Program::Down(fault);
        match self.start {
            _ if is_final => return Action::Exit(fault),
            Start::Release => return self.start(self.config.clone(), Start::SecondTry, Some(fault)),
            Start::First | Start::SecondTry => self.failed = Some((self.config.release.clone(), fault)),
            Start::WayBack => {}
        }

        match self.fallbacks.pop() {
            Some(previous) => self.start(previous, Start::WayBack, Some(fault)),
            None if std::mem::take(&mut self.may_find_way_back) => Action::FindWayBack,
            None => Action::Exit(fault),
        }
    }

    fn on_way_back(&mut self, found: Option<Config<V>>) -> Action<V> {
        let Program::Down(fault) = self.program else {
            unreachable!("only a failed program needs a way back")
        };
        match found.filter(|found| found.variables != self.config.variables) {
            Some(found) => self.start(found, Start::WayBack, Some(fault)),
            None => Action::Exit(fault),
        }
    }

    fn start(&mut self, config: Config<V>, start: Start, fault: Option<Fault>) -> Action<V> {
        self.config = config.clone();
        self.start = start;
        self.program = Program::Starting;
        Action::Start(config, start, fault)
    }

    fn newest_config(&self) -> Option<Config<V>> {
        Some(Config { release: self.newest.release.clone(), variables: self.newest.variables.clone().ok()? })
    }

    /// The newest variables, if they can be used and the program has others.
    fn next(&self) -> Option<Config<V>> {
        self.newest_config().filter(|newest| newest.variables != self.config.variables)
    }

    fn fault_of(&self, release: &Release) -> Option<Fault> {
        self.failed.as_ref().filter(|(failed, _)| failed.is_same(release)).map(|(_, fault)| *fault)
    }

    /// The first try may have passed the readiness command too, so the second must prove more.
    pub(super) fn is_ready(&self) -> bool {
        match self.program {
            Program::Ready => self.start != Start::SecondTry,
            Program::Settled => true,
            _ => false,
        }
    }

    /// Without a readiness command, nothing speaks against a release that has run for a few seconds.
    fn is_worth_returning_to(&self) -> bool {
        match self.start {
            Start::First | Start::WayBack => true,
            Start::Release => self.is_ready() || !self.has_probe,
            Start::SecondTry => self.is_ready(),
        }
    }
}
