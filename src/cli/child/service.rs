//! A command that its caller stops and starts again, as `run --watch` does.

use std::future::pending;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::Signal;

use super::{Job, MIN_GRACE, RunningJob, Signals, Wake, signals};
use crate::cli::Failure;

/// The least time for the processes that outlive the first one, such as a server behind a shell script.
const LEFTOVERS_GRACE: Duration = Duration::from_secs(30);

pub(crate) struct Service {
    running: RunningJob,
    stop_timeout: Duration,
}

/// The end of a service that its caller has not stopped.
pub(crate) struct Exit {
    pub code: u8,
    /// The user has ended it, by a signal to this process or at the terminal.
    pub is_wanted: bool,
}

impl Service {
    pub(crate) fn start(
        job: Job<'_>,
        signals: &mut Signals,
        stop_timeout: Duration,
    ) -> Result<Self, Failure> {
        Ok(Self { running: RunningJob::start(job, signals, grace(stop_timeout))?, stop_timeout })
    }

    /// Passes signals on, until the command exits, this process is asked to end, or `caller` returns.
    pub(crate) async fn next<T>(
        &mut self,
        signals: &mut Signals,
        caller: impl Future<Output = T>,
    ) -> Wake<T> {
        self.running.next(signals, caller).await
    }

    /// Ends all processes with SIGTERM, or with SIGKILL after the stop timeout.
    pub(crate) async fn stop(mut self, signals: &mut Signals) {
        self.running.stop(signals, self.stop_timeout.max(MIN_GRACE)).await;
        self.running.dismiss_guard();
    }

    /// Passes on a signal that asks the command to end, and waits for that, however long it takes.
    pub(crate) async fn end(mut self, signals: &mut Signals, mut signal: Signal) -> Result<Exit, Failure> {
        loop {
            self.running.ask_to_end(signal);
            match self.running.next(signals, pending::<()>()).await {
                Wake::AskedToEnd(another) => signal = another,
                Wake::Exited(status) => return self.after_exit(signals, status, false).await,
                Wake::Caller(()) => unreachable!("the future never returns"),
            }
        }
    }

    /// Cleans up after [`Wake::Exited`]. If the command `may_restart` after a failure, its other processes end too,
    /// because they may hold its port.
    pub(crate) async fn after_exit(
        mut self,
        signals: &mut Signals,
        status: io::Result<ExitStatus>,
        may_restart: bool,
    ) -> Result<Exit, Failure> {
        self.running.ends_leftovers |= may_restart && !status.as_ref().is_ok_and(ExitStatus::success);
        // The cleanup sends signals of its own, which are not the user's.
        let was_asked = self.running.is_asked_to_end;
        let had_terminal = self.running.terminal.as_ref().is_some_and(|it| it.belongs_to(self.running.group));
        let code = signals.record_during(self.running.after_exit(status, grace(self.stop_timeout))).await;
        self.running.dismiss_guard();

        let code = code?;
        let is_interrupted = had_terminal && code == signals::exit_code(Signal::INT.as_raw());
        let is_hung_up = signals.end().is_some() && code == signals::exit_code(Signal::HUP.as_raw());
        Ok(Exit { code, is_wanted: was_asked || is_interrupted || is_hung_up })
    }
}

/// A short limit for restarts must not cut a stop short.
fn grace(stop_timeout: Duration) -> Duration {
    stop_timeout.max(LEFTOVERS_GRACE)
}
