//! Runs the user's command under a lock, a lease or a watch.
//!
//! The command gets its input in environment variables and on standard input, and no shell interprets it. Signals to
//! this process are forwarded to the command, and its exit code becomes the exit code of this process.
//!
//! If a lock is lost, everything that the command started must end, too. So the command has a process group of its
//! own. A [`Guard`] ends that group if this process is killed, and [`terminal`] lets it ask for a password.
//!
//! A *service* holds no lock, and knows best how to stop or reload its own workers. So, as under a supervisor, only its
//! first process gets such a signal, and the others get SIGTERM once that has ended.

pub(crate) mod check;
pub(crate) mod hold;
pub(crate) mod probe;
mod service;
mod signals;
mod terminal;

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use bellwether_base::env::guard::Guard;
use bellwether_client::Error;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, kill_current_process_group, kill_process, kill_process_group,
    test_kill_process_group, waitid,
};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(crate) use self::service::Service;
pub(crate) use self::signals::Signals;
use self::terminal::Terminal;
use crate::cli::Failure;
use crate::cli::ui::output;

/// The longest value in an environment variable. Linux allows 128 KiB.
pub(crate) const MAX_VARIABLE_BYTES: usize = 100 * 1024;
/// The time between SIGTERM and SIGKILL for a command that holds no lease.
const GRACE: Duration = Duration::from_secs(5);
/// A service that needs longer to stop gets a note.
const SLOW_STOP: Duration = Duration::from_secs(5);
/// The signals that only the first process of a service gets. The others are those of a terminal.
const SERVICE_SIGNALS: [Signal; 5] = [Signal::TERM, Signal::HUP, Signal::USR1, Signal::USR2, Signal::WINCH];
/// Even after its lease has expired, a command gets a moment to handle SIGTERM.
const MIN_GRACE: Duration = Duration::from_millis(200);
/// How often to check whether all processes of a stopped command have exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

static CLUSTER: OnceLock<Vec<(&str, Option<OsString>)>> = OnceLock::new();

/// Sets the variables that lead every job to the cluster of this process.
pub(crate) fn inherit(variables: Vec<(&'static str, Option<OsString>)>) {
    // A command that connects twice does so to the same cluster.
    let _ = CLUSTER.set(variables);
}

/// A command with its arguments, environment and input.
pub(crate) struct Job<'a> {
    pub command: &'a [OsString],
    /// A variable without a value is removed, because it would be inherited from an outer command.
    pub env: Vec<(&'a str, Option<OsString>)>,
    /// Standard input. With `None`, the command inherits that of this process.
    pub input: Option<Vec<u8>>,
    /// Ends the processes that the command leaves in the background, even if it has succeeded.
    pub ends_leftovers: bool,
    /// Leaves it to the command's first process to pass signals on.
    pub is_service: bool,
}

impl<'a> Job<'a> {
    pub(crate) fn new(command: &'a [OsString], env: Vec<(&'a str, Option<OsString>)>) -> Self {
        Self { command, env, input: None, ends_leftovers: false, is_service: false }
    }

    pub(crate) fn service(command: &'a [OsString], env: Vec<(&'a str, Option<OsString>)>) -> Self {
        Self { is_service: true, ..Self::new(command, env) }
    }
}

/// The way in which a command ended.
pub(crate) enum End {
    /// The command exited by itself, with this exit code.
    Exited(u8),
    /// The command was stopped, for this reason.
    Stopped(Error),
}

/// The event that ends a wait for a running command.
pub(crate) enum Wake<T> {
    /// Its first process has exited.
    Exited(io::Result<ExitStatus>),
    /// This process has got a signal that asks it to end. The command has not had it yet.
    AskedToEnd(Signal),
    /// The caller's future has returned.
    Caller(T),
}

/// Runs a command to completion. When `stop` returns, the command gets SIGTERM, and its remaining processes get SIGKILL
/// after `grace`. That comes sooner if its lease has less `time_left`, because another holder may begin then.
pub(crate) async fn run(
    job: Job<'_>,
    signals: &mut Signals,
    stop: impl Future<Output = Error>,
    grace: Duration,
    time_left: impl FnOnce() -> Duration,
) -> Result<End, Failure> {
    let mut running = RunningJob::start(job, signals, grace)?;
    let mut stop = std::pin::pin!(stop);
    let end = loop {
        match running.next(signals, &mut stop).await {
            Wake::Exited(status) => break running.after_exit(status, grace).await.map(End::Exited),
            Wake::AskedToEnd(signal) => running.ask_to_end(signal),
            Wake::Caller(reason) => {
                running.stop(signals, grace.min(time_left().max(MIN_GRACE))).await;
                break Ok(End::Stopped(reason));
            }
        }
    };
    running.dismiss_guard();
    end
}

/// Runs a command that holds no lease. It has failed also if a signal has interrupted it, whatever its exit code.
pub(crate) async fn run_to_success(job: Job<'_>, signals: &mut Signals) -> Result<(), Failure> {
    let program = job.command.first().map(|program| program.to_string_lossy()).unwrap_or_default();
    let end = run(job, signals, std::future::pending(), GRACE, || GRACE).await?;
    match (signals.end(), end) {
        (Some(failure), _) => Err(failure),
        (None, End::Exited(0)) => Ok(()),
        (None, End::Exited(code)) => {
            output::note(format_args!("{program} ended with exit code {code}"));
            Err(Failure::passed(code))
        }
        (None, End::Stopped(error)) => Err(error.into()),
    }
}

/// Runs a command that holds no lease, and passes on its exit code, even after a signal.
pub(crate) async fn run_to_exit(job: Job<'_>, signals: &mut Signals) -> Result<(), Failure> {
    match run(job, signals, std::future::pending(), GRACE, || GRACE).await? {
        End::Exited(0) => Ok(()),
        End::Exited(code) => Err(Failure::passed(code)),
        End::Stopped(error) => Err(error.into()),
    }
}

fn command_in_own_group(program: &OsStr, env: &[(&str, Option<OsString>)]) -> Command {
    let mut command = Command::new(program);
    command.process_group(0);
    for (name, value) in CLUSTER.get().into_iter().flatten().chain(env) {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
}

struct RunningJob {
    child: Child,
    /// The id of the command's first process, and of its group.
    group: Pid,
    program: String,
    guard: Option<Guard>,
    terminal: Option<Terminal>,
    /// The command gets the terminal whenever it continues.
    needs_terminal: bool,
    /// The command waits until this process continues it.
    is_paused: bool,
    /// The command was sent SIGTERM. Many programs skip their cleanup after a second one.
    is_terminated: bool,
    /// When to say that a service has not ended after SIGTERM.
    note_due: Option<Instant>,
    /// The command was sent any signal that asks it to end.
    is_asked_to_end: bool,
    ends_leftovers: bool,
    is_service: bool,
}

impl RunningJob {
    fn start(job: Job<'_>, signals: &mut Signals, grace: Duration) -> Result<Self, Failure> {
        let terminal = Terminal::open();
        if terminal.is_some() {
            signals.add(&[Signal::TSTP, Signal::CHILD])?;
        }
        if job.is_service {
            signals.add(&[Signal::WINCH])?;
        }

        let (program, args) = job.command.split_first().ok_or_else(|| Failure::usage("no command given"))?;
        let mut command = command_in_own_group(program, &job.env);
        command.args(args);
        if job.input.is_some() {
            command.stdin(Stdio::piped());
        }

        let program = program.to_string_lossy().into_owned();
        let unguarded = |error: &io::Error| {
            output::note(format_args!(
                "warning: {program} goes on if this process is killed: cannot run /bin/sh: {error}"
            ));
        };
        let mut guard = Guard::start(grace).inspect_err(unguarded).ok();
        if let Some((name, mark)) = guard.as_ref().map(Guard::variable) {
            // The mark of a lock around this process stays, so that its loss reaches all processes of a service.
            let outer = std::env::var(name).ok().filter(|_| job.is_service);
            command.env(name, outer.map_or(mark.to_owned(), |outer| format!("{outer} {mark}")));
        }
        let mut child = command.spawn().map_err(|error| {
            guard.take().into_iter().for_each(Guard::dismiss);
            Failure::usage(format!("cannot run {program}: {error}"))
        })?;
        let group =
            child.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("nobody has waited for it yet");
        if let Some(guard) = &mut guard {
            guard.watch(group);
        }

        // Full-screen programs expect the foreground from the beginning.
        let needs_terminal = job.input.is_none() && terminal.as_ref().is_some_and(Terminal::is_exclusive);
        if let (Some(mut stdin), Some(input)) = (child.stdin.take(), job.input) {
            // A command may end without reading its input.
            tokio::spawn(async move { drop(stdin.write_all(&input).await) });
        }
        let mut running = Self {
            child,
            group,
            program,
            guard,
            terminal,
            needs_terminal,
            is_paused: false,
            is_terminated: false,
            note_due: None,
            is_asked_to_end: false,
            ends_leftovers: job.ends_leftovers,
            is_service: job.is_service,
        };
        if needs_terminal {
            running.resume();
        }
        Ok(running)
    }

    /// Passes signals on, until the caller has something to decide.
    async fn next<T>(&mut self, signals: &mut Signals, caller: impl Future<Output = T>) -> Wake<T> {
        let mut caller = std::pin::pin!(caller);
        loop {
            tokio::select! {
                biased;
                status = self.wait() => return Wake::Exited(status),
                signal = signals.next() => match signal {
                    Signal::TERM | Signal::INT | Signal::QUIT => return Wake::AskedToEnd(signal),
                    _ => self.handle_signal(signal),
                },
                result = &mut caller => return Wake::Caller(result),
                // A lock that expired during the pause is noticed first, so the command does not resume without it.
                () = sleep(POLL_INTERVAL), if self.is_paused => self.resume(),
            }
        }
    }

    /// Ends all processes of the command, and takes the terminal back.
    async fn stop(&mut self, signals: &mut Signals, grace: Duration) {
        signals.record_during(self.terminate_all(grace)).await;
        if let (true, Some(terminal)) = (self.take_terminal(), &self.terminal) {
            terminal.restore_modes();
        }
    }

    fn dismiss_guard(self) {
        if let Some(guard) = self.guard {
            guard.dismiss();
        }
    }

    /// Waits for the first process. A shell that traps SIGTERM waits for its server, which has not had the signal, and
    /// nothing else would tell the user why.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        if let Some(due) = self.note_due {
            if let Ok(status) = timeout_at(due, self.child.wait()).await {
                return status;
            }
            self.note_due = None;
            output::note(format_args!(
                "note: waiting for {} to end. Only that process has had SIGTERM, so a script must pass it on, or start its server with `exec`",
                self.program
            ));
        }
        self.child.wait().await
    }

    /// Acts on a signal to this process.
    fn handle_signal(&mut self, signal: Signal) {
        match signal {
            Signal::CHILD => self.handle_stop(),
            // The lease is not renewed while this process is suspended, so the command must pause, too.
            Signal::TSTP => {
                self.signal(signal);
                self.take_terminal();
                terminal::suspend();
                self.is_paused = true;
            }
            Signal::USR1 | Signal::USR2 | Signal::WINCH => self.signal(signal),
            _ => self.ask_to_end(signal),
        }
    }

    /// Handles a command that the terminal has stopped, depending on the stop signal.
    fn handle_stop(&mut self) {
        let status = waitid(WaitId::Pid(self.group), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        let cause = status.ok().flatten().and_then(|status| status.stopping_signal());
        let (Some(cause), Some(terminal)) = (cause.and_then(Signal::from_named_raw), &mut self.terminal)
        else {
            return;
        };

        // Without its own process group, the terminal's signal would have stopped the shell's whole job.
        if matches!(cause, Signal::TTIN | Signal::TTOU) {
            self.needs_terminal = true;
            if terminal.lend(self.group) {
                return self.resume();
            }
            let _ = kill_current_process_group(cause);
            self.is_paused = true;
        } else if terminal.belongs_to(self.group) {
            let _ = kill_current_process_group(Signal::TSTP);
        }
    }

    fn resume(&mut self) {
        if let (true, Some(terminal)) = (self.needs_terminal, &mut self.terminal) {
            terminal.lend(self.group);
        }
        self.signal(Signal::CONT);
        self.is_paused = false;
    }

    /// Returns whether the command had the terminal.
    fn take_terminal(&self) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| terminal.take_back(self.group))
    }

    fn signal(&self, signal: Signal) {
        // A failure means that the command has just ended.
        let _ = match self.is_service && SERVICE_SIGNALS.contains(&signal) {
            // Once the process has been waited for, its id may be that of another one.
            true if self.child.id().is_none() => Ok(()),
            true => kill_process(self.group, signal),
            false => kill_process_group(self.group, signal),
        };
    }

    fn ask_to_end(&mut self, signal: Signal) {
        self.signal(signal);
        // A paused process gets a signal only after it continues.
        self.signal(Signal::CONT);
        if signal == Signal::TERM && !self.is_terminated {
            self.is_terminated = true;
            self.note_due = self.is_service.then(|| Instant::now() + SLOW_STOP);
        }
        // Many daemons treat SIGHUP as a request to reload.
        self.is_asked_to_end |= signal != Signal::HUP;
        // If a service ends after SIGHUP, its other processes have not had that signal.
        self.ends_leftovers |= self.is_service;
    }

    /// Ends all processes of the command.
    async fn terminate_all(&mut self, grace: Duration) {
        if !self.is_terminated {
            self.ask_to_end(Signal::TERM);
        }
        let mut groups = Vec::new();
        let all_ended = async {
            // An error of a wait means that the process is gone.
            if self.is_service {
                let _ = self.wait().await;
            }
            groups = self.groups();
            let unasked = groups.iter().filter(|group| self.is_service || **group != self.group);
            signal_all(unasked.clone(), Signal::TERM);
            signal_all(unasked, Signal::CONT);

            let _ = self.child.wait().await;
            while groups.iter().any(|group| test_kill_process_group(*group).is_ok()) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(grace, all_ended).await.is_ok() {
            return;
        }

        signal_all(groups.iter().chain(&self.groups()), Signal::KILL);
        let _ = self.child.wait().await;
        if self.is_service {
            output::note(format_args!(
                "warning: {} has not ended within {grace:?}, so it got SIGKILL",
                self.program
            ));
        }
    }

    /// The process groups of everything that the command has started.
    fn groups(&self) -> Vec<Pid> {
        let mut groups = self.guard.as_ref().map(Guard::groups).unwrap_or_default();
        groups.retain(|group| *group != self.group);
        groups.push(self.group);
        groups
    }

    /// Cleans up after the command's first process, and returns its exit code.
    async fn after_exit(&mut self, status: io::Result<ExitStatus>, grace: Duration) -> Result<u8, Failure> {
        let had_terminal = self.take_terminal();
        let status = status.map_err(|error| Failure::error(format!("{} is lost: {error}", self.program)))?;
        let own_code = || status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX);
        let code = status.signal().map_or_else(own_code, signals::exit_code);
        // A script that traps Ctrl-C exits with the code that the signal would have given it.
        let is_interrupted = had_terminal && code == signals::exit_code(Signal::INT.as_raw());
        if status.signal().is_none() && !self.is_asked_to_end && !is_interrupted && !self.ends_leftovers {
            return Ok(code);
        }

        // A terminated script leaves its children behind, and they must not outlive the lock.
        self.terminate_all(grace).await;
        if let (true, Some(terminal)) = (had_terminal, &self.terminal) {
            terminal.restore_modes();
        }
        // Ctrl-C has reached only the command, but is also meant for a script around this process.
        if is_interrupted {
            let _ = kill_current_process_group(Signal::INT);
        }
        Ok(code)
    }
}

fn signal_all<'a>(groups: impl Iterator<Item = &'a Pid>, signal: Signal) {
    for group in groups {
        // A failure means that the group has just ended.
        let _ = kill_process_group(*group, signal);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::io::AsyncReadExt;
    use tokio::net::unix::pipe::OpenOptions;

    use super::*;

    fn shell(script: &str) -> Vec<OsString> {
        ["/bin/sh", "-c", script].map(OsString::from).to_vec()
    }

    async fn end(script: &str, stop: impl Future<Output = Error>, grace: Duration) -> End {
        let job = Job {
            command: &shell(script),
            env: vec![("WORD", Some("a b;c".into()))],
            input: Some(b"input\n".to_vec()),
            ends_leftovers: false,
            is_service: false,
        };
        run(job, &mut Signals::listen().expect("signals"), stop, grace, || grace).await.expect("a shell")
    }

    #[tokio::test]
    async fn a_command_gets_its_environment_and_input_and_returns_its_exit_code() {
        let code = async |script| match end(script, pending(), Duration::ZERO).await {
            End::Exited(code) => code,
            End::Stopped(error) => panic!("{error}"),
        };
        assert_eq!(code("read line && [ \"$line\" = input ] && [ \"$WORD\" = 'a b;c' ] && exit 7").await, 7);
        assert_eq!(code("kill -TERM $$").await, 143);
    }

    /// The shell ends at once, but the process that it has started ignores SIGTERM.
    #[tokio::test]
    async fn all_processes_of_a_stopped_command_end() {
        leaves_nothing_behind("(trap '' TERM; echo on; exec sleep 600)").await;
    }

    /// `timeout` makes a process group of its own.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn processes_in_another_group_end_too() {
        leaves_nothing_behind("timeout 600 sh -c 'echo on; exec sleep 600'").await;
    }

    async fn leaves_nothing_behind(child: &str) {
        let dir = tempfile::tempdir().expect("a directory");
        let pipe = dir.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
        let mut output = OpenOptions::new().open_receiver(&pipe).expect("the pipe opens");
        let started = async {
            // Before the process has opened the pipe, a read finds its end.
            while !matches!(output.read(&mut [0; 8]).await, Ok(read) if read > 0) {
                sleep(POLL_INTERVAL).await;
            }
            Error::Lost { why: String::new() }
        };
        let script = format!("{child} > '{}' & wait", pipe.display());
        let stopped = end(&script, started, Duration::from_millis(300)).await;
        assert!(matches!(stopped, End::Stopped(_)));
        let ended = tokio::time::timeout(Duration::from_secs(30), output.read(&mut [0; 8])).await;
        assert!(matches!(ended, Ok(Ok(0))), "the pipe is still open: {ended:?}");
    }

    #[tokio::test]
    async fn sigterm_is_enough_for_most_commands() {
        let stopped =
            end("exec sleep 600", ready(Error::Lost { why: String::new() }), Duration::from_secs(60));
        let stopped = tokio::time::timeout(Duration::from_secs(30), stopped).await;
        assert!(matches!(stopped, Ok(End::Stopped(_))));
    }
}
