//! Carries out the actions of an [`Instance`], and tells it what happens to the program, the folders and the group.

use std::collections::VecDeque;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use bellwether_client::{Client, Value};
use futures::future::{LocalBoxFuture, OptionFuture};
use futures::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Run;
use super::instance::{Action, Config, Event, Fault, Instance, Peers, Request, Start};
use super::member::{Member, TTL, value_of};
use super::source::{Snapshot, Source};
use super::variables::Variables;
use crate::cli::Failure;
use crate::cli::child::{Job, Service, Signals, Wake, probe};
use crate::cli::connect::registration::BackgroundKey;
use crate::cli::group::State;
use crate::cli::ui::output;

/// A program that fails within this time has probably failed because of its variables.
const PROBATION: Duration = Duration::from_secs(10);
/// The time between two warnings that the program is behind.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The program is down during the read between a stop and a start, so that read does not wait for the cluster.
const LAST_READ_TIMEOUT: Duration = Duration::from_millis(500);
/// It is also down during the search for a way back, but has nothing else to start with.
const WAY_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a stop waits until its keys are deleted. Otherwise they go with their leases.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

type Shared = Rc<Variables>;

/// The result of a request to the group.
enum Reply {
    Turn(Snapshot, Box<Peers>),
    Other(Event<Shared>),
}

/// All that stays the same during a run.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub run: &'a Run,
    /// Reads the folders, perhaps locally.
    pub client: &'a Client,
    /// Its reads need a quorum, even with `--local`, so it never takes its own keys for missing.
    pub writer: &'a Client,
    pub source: &'a Source<'a>,
    pub member: Option<&'a Member<'a>>,
    /// The key and the value of `--register`.
    pub registration: Option<&'a (String, Value)>,
}

/// The three waits are polled only while the program runs, as [`Event`] requires.
pub(super) struct Driver<'a> {
    context: Context<'a>,
    instance: Instance<Shared>,
    /// The actions that concern the program.
    actions: VecDeque<Action<Shared>>,
    /// The next change of the folders.
    change: LocalBoxFuture<'a, Snapshot>,
    /// The request to the group that is under way.
    request: LocalBoxFuture<'a, Reply>,
    /// The events of the program's start.
    probation: stream::LocalBoxStream<'a, Event<Shared>>,
    /// The store's revision at the last read.
    read_at: u64,
    status: Option<BackgroundKey>,
    registered: Option<BackgroundKey>,
    /// The warning that the program is behind, and when to repeat it.
    warning: Option<(String, Instant)>,
}

impl<'a> Driver<'a> {
    pub(super) fn new(context: Context<'a>, snapshot: Snapshot, config: Config<Shared>) -> Self {
        let identity = context.member.map(|member| member.identity.clone());
        let mut driver = Self {
            context,
            instance: Instance::new(config.clone(), identity, context.run.ready.is_some()),
            actions: VecDeque::from([Action::Start(config, Start::First, None)]),
            change: pending().boxed_local(),
            request: pending().boxed_local(),
            probation: stream::empty().boxed_local(),
            read_at: 0,
            status: None,
            registered: None,
            warning: None,
        };
        driver.follow(snapshot);
        driver.publish_status();
        driver
    }

    pub(super) async fn run(mut self, signals: &mut Signals) -> Result<(), Failure> {
        let end = self.supervise(signals).await;
        signals.record_during(self.leave()).await;
        match end? {
            0 => Ok(()),
            code => Err(Failure::passed(code)),
        }
    }

    /// Returns the exit code. No program runs between two rounds of the loop.
    async fn supervise(&mut self, signals: &mut Signals) -> Result<u8, Failure> {
        loop {
            let action = self.actions.pop_front().expect("a program that is down has a next step");
            if let Action::Exit(Fault::Exited(code)) = action {
                return Ok(code);
            }
            if let Some(code) = signals.final_exit_code() {
                return Ok(code);
            }
            match action {
                Action::Start(config, start, fault) => {
                    note_start(&config, start, fault);
                    if let Some(code) = self.run_program(config, start, signals).await? {
                        return Ok(code);
                    }
                }
                Action::FindWayBack => {
                    let found = signals.record_during(timeout(WAY_BACK_TIMEOUT, self.find_way_back())).await;
                    self.handle(Event::WayBack(found.ok().flatten()));
                }
                Action::Exit(fault) => return Err(Failure::error(fault)),
                Action::Stop(_) | Action::Ask(_) => unreachable!("no program runs"),
            }
        }
    }

    /// Runs the program once. Returns its exit code if the user has ended it.
    async fn run_program(
        &mut self,
        config: Config<Shared>,
        start: Start,
        signals: &mut Signals,
    ) -> Result<Option<u8>, Failure> {
        let Context { run, client, source, .. } = self.context;
        let job = Job::service(&run.command, config.variables.for_job(config.release.revision));
        let mut service = match Service::start(job, signals, run.stop_timeout) {
            Ok(service) => service,
            Err(failure) if start == Start::First => return Err(failure),
            // The release may have changed PATH.
            Err(failure) => {
                output::note(format_args!("warning: {failure}"));
                self.on_exit(failure.exit() as u8);
                return Ok(None);
            }
        };
        self.probation = probation(run, config.clone());

        match service.next(signals, self.until_stop(&config.variables)).await {
            Wake::Caller(()) => {
                signals.record_during(self.drain()).await;
                service.stop(signals).await;
                if self.context.member.is_none() && run.watch {
                    let read = timeout(LAST_READ_TIMEOUT, source.read(client, Some(self.read_at)));
                    if let Ok(Ok(snapshot)) = signals.record_during(read).await {
                        self.on_read(snapshot);
                    }
                }
                self.handle(Event::Stopped);
            }
            Wake::AskedToEnd(signal) => {
                // The stop may take long, and must not hold up the group.
                signals.record_during(self.drain()).await;
                signals.record_during(self.leave()).await;
                return Ok(Some(service.end(signals, signal).await?.code));
            }
            Wake::Exited(status) => {
                signals.record_during(self.deregister()).await;
                let exit = service.after_exit(signals, status, run.watch).await?;
                if exit.is_wanted {
                    return Ok(Some(exit.code));
                }
                self.on_exit(exit.code);
            }
        }
        Ok(None)
    }

    /// Handles events until the program should be stopped. Nothing is lost if this is cancelled.
    async fn until_stop(&mut self, variables: &Variables) {
        loop {
            if let Some(action) = self.actions.pop_front() {
                let Action::Stop(next) = action else {
                    unreachable!("the other actions need a program that is down")
                };
                if let Some(Config { release, variables: next }) = next {
                    let (revision, names) = (release.revision, variables.changed_names(&next));
                    output::note(format_args!(
                        "restarting the command for revision {revision}: {names} changed"
                    ));
                }
                return;
            }

            self.warn_if_behind();
            let next_warning = self.warning.as_ref().map(|(_, due)| *due);
            tokio::select! {
                Some(event) = self.probation.next() => {
                    if matches!(event, Event::Ready) {
                        self.register();
                    }
                    self.handle(event);
                }
                snapshot = &mut self.change => self.on_read(snapshot),
                reply = &mut self.request => self.on_reply(reply),
                () = sleep_until(next_warning.unwrap_or_else(Instant::now)), if next_warning.is_some() => {}
            }
        }
    }

    fn handle(&mut self, event: Event<Shared>) {
        for action in self.instance.handle(event) {
            match action {
                Action::Ask(request) => self.request = self.begin(request),
                action => self.actions.push_back(action),
            }
        }
        self.publish_status();
    }

    fn on_exit(&mut self, code: u8) {
        // The program may have exited just as it was to be stopped.
        let was_outdated = self.actions.pop_front().is_some();
        self.handle(if was_outdated { Event::Stopped } else { Event::Exited(code) });
    }

    fn on_read(&mut self, snapshot: Snapshot) {
        self.handle(Event::Read(self.context.source.reading(&snapshot)));
        self.follow(snapshot);
    }

    fn on_reply(&mut self, reply: Reply) {
        self.request = pending().boxed_local();
        match reply {
            Reply::Turn(snapshot, peers) => {
                self.handle(Event::Turn(self.context.source.reading(&snapshot), peers));
                self.follow(snapshot);
            }
            Reply::Other(event) => self.handle(event),
        }
    }

    /// The watch always continues from the last read that the instance has got, so that no older one overtakes it.
    fn follow(&mut self, snapshot: Snapshot) {
        self.read_at = snapshot.read_at();
        if self.context.run.watch {
            self.change = self.context.source.next(snapshot).boxed_local();
        }
    }

    fn begin(&self, request: Request) -> LocalBoxFuture<'a, Reply> {
        let source = self.context.source;
        let member = self.context.member.expect("only a member asks its group");
        let joined = self.status.as_ref().expect("a member has a status").written();
        let registered = OptionFuture::from(self.registered.as_ref().map(BackgroundKey::written));
        // Not in the future, which the next request may replace before it has begun.
        if matches!(request, Request::AwaitRetry | Request::AwaitPeers { keeps_lock: false }) {
            member.release();
        }
        Box::pin(async move {
            match request {
                Request::Claim => {
                    // `rollout` takes the attempt of an instance without a status for a halt.
                    joined.await;
                    let (snapshot, peers) = member.claim(source).await;
                    return Reply::Turn(snapshot, Box::new(peers));
                }
                Request::Record(attempt) => {
                    return Reply::Other(Event::Recorded(member.record(&attempt).await));
                }
                Request::Finish(attempt) => {
                    // Otherwise a load balancer could lose the next instance before it has this one back.
                    registered.await;
                    member.finish(attempt).await;
                }
                Request::AwaitRetry => member.until_attempt_changes().await,
                Request::AwaitPeers { .. } => {
                    member.until_group_changes().await;
                    return Reply::Other(Event::PeersChanged);
                }
            }
            Reply::Other(Event::TurnOver)
        })
    }

    async fn find_way_back(&self) -> Option<Config<Shared>> {
        let Context { client, source, member, .. } = self.context;
        let attempt = member?.attempt(client).await.ok()??;
        let previous = attempt.way_back()?;
        let found = source.read_earlier(previous).await.ok().flatten();
        if found.is_none() {
            output::note(format_args!(
                "warning: revision {}, which the group ran before its halt, cannot be read any more",
                previous.revision
            ));
        }
        found
    }

    fn publish_status(&mut self) {
        let Some(member) = self.context.member else { return };
        let status = value_of(&self.instance.status().expect("a member has an identity"));
        match &self.status {
            Some(key) => key.set(status),
            None => {
                let key = member.group.status_key(&member.identity);
                self.status = Some(BackgroundKey::keep(self.context.writer.clone(), key, status, TTL));
            }
        }
    }

    fn warn_if_behind(&mut self) {
        let (read, runs) = self.instance.revisions();
        let revision = read.revision;
        let text = match self.instance.state() {
            (State::Refused, Some(why)) => format!(
                "the command keeps its variables, and a new start would fail, because those of revision {revision} are refused: {why}"
            ),
            (State::Failed, Some(why)) => {
                format!("the command is back at revision {runs}, because revision {revision} failed: {why}")
            }
            (_, Some(why)) => format!("the command stays at revision {runs}, because {why}"),
            // Between two turns, the reason is not known, but is likely to be the same.
            (State::Waiting, None) => {
                return self.warning.iter_mut().for_each(|(_, due)| *due = Instant::now() + WARNING_INTERVAL);
            }
            (_, None) => return self.warning = None,
        };
        if self.warning.as_ref().is_none_or(|(known, due)| *known != text || *due <= Instant::now()) {
            output::note(format_args!("warning: {text}"));
            self.warning = Some((text, Instant::now() + WARNING_INTERVAL));
        }
    }

    fn register(&mut self) {
        let Context { writer, registration, .. } = self.context;
        self.registered = registration
            .map(|(key, value)| BackgroundKey::keep(writer.clone(), key.clone(), value.clone(), TTL));
    }

    /// Returns whether the program was registered.
    async fn deregister(&mut self) -> bool {
        self.probation = stream::empty().boxed_local();
        let Some(key) = self.registered.take() else { return false };
        let _ = timeout(LEAVE_TIMEOUT, key.end()).await;
        true
    }

    /// Deregisters a program that still serves, and gives its clients time to notice that.
    async fn drain(&mut self) {
        if self.deregister().await {
            sleep(self.context.run.drain).await;
        }
    }

    /// Leaves the group. An attempt whose outcome is not known stays open, and so halts the others.
    async fn leave(&mut self) {
        self.request = pending().boxed_local();
        let (Some(member), Some(status)) = (self.context.member, self.status.take()) else { return };
        let leave = async {
            member.finish(self.instance.concluded_attempt()).await;
            status.end().await;
        };
        let _ = timeout(LEAVE_TIMEOUT, leave).await;
        member.release();
    }
}

/// The events of a start, from now on: `Ready` and `Settled`, or `NotReady`.
fn probation(run: &Run, config: Config<Shared>) -> stream::LocalBoxStream<'_, Event<Shared>> {
    let settled_at = Instant::now() + PROBATION;
    let readiness = async move {
        let Some(script) = &run.ready else {
            sleep_until(settled_at).await;
            return Event::Ready;
        };
        let env = config.variables.for_job(config.release.revision);
        let Err(why) = probe::until_success(script, &env, run.ready_timeout).await else {
            return Event::Ready;
        };
        // The command's words may hold a secret, so they go only to this log, and not to the group.
        output::note(format_args!("warning: after {:?}, the last call of --ready {why}", run.ready_timeout));
        Event::NotReady
    };
    // After `NotReady`, the program is stopped, and the stream is dropped.
    stream::once(readiness)
        .chain(stream::once(sleep_until(settled_at).map(|()| Event::Settled)))
        .boxed_local()
}

fn note_start(config: &Config<Shared>, start: Start, fault: Option<Fault>) {
    let Some(fault) = fault else { return };
    let revision = config.release.revision;
    match start {
        Start::SecondTry => {
            output::note(format_args!("warning: {fault}; trying revision {revision} once more"))
        }
        _ => {
            output::note(format_args!("warning: {fault}; going back to the variables of revision {revision}"))
        }
    }
}
