//! Signal handling. Every command that waits for the cluster receives signals here, so that all commands treat SIGINT
//! and SIGTERM alike.
//!
//! A process that listens for a signal is no longer ended by it. A command that is blocked, for example by a pipe
//! that nobody reads, would then never end. So a second thread listens too, and ends the process if the command does
//! not notice the signal in time.

use std::io;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use bellwether_base::env::platform;
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use super::terminal;
use crate::cli::Failure;
use crate::cli::connect::endpoints;

/// Ctrl-C, and the request of a container engine or of systemd.
const TERMINATION_SIGNALS: [Signal; 2] = [Signal::INT, Signal::TERM];
/// The other signals that are forwarded to a user's command.
const FORWARDED_SIGNALS: [Signal; 4] = [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The time in which a command must notice a signal. An fsync takes less, and a container engine waits longer.
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether the command has received the termination signal.
static IS_NOTICED: AtomicBool = AtomicBool::new(false);

/// The signals to this process. All functions need a runtime.
#[derive(Default)]
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The first signal that asked this process to end.
    end: Option<Signal>,
    /// The first such signal other than SIGHUP, after which a daemon goes on.
    final_end: Option<Signal>,
}

impl Signals {
    /// Listens for all signals that a user's command would get.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let mut signals = Self::ending()?;
        // To listen for SIGHUP would undo `nohup`, also for the command.
        let wanted = |signal: &Signal| *signal != Signal::HUP || !platform::ignores_hangup();
        signals.add(&FORWARDED_SIGNALS.into_iter().filter(wanted).collect::<Vec<_>>())?;
        Ok(signals)
    }

    /// Listens for SIGINT and SIGTERM.
    pub(crate) fn ending() -> Result<Self, Failure> {
        static WATCHDOG: Once = Once::new();
        let mut signals = Self::default();
        signals.add(&TERMINATION_SIGNALS)?;
        // Without the thread, only a blocked command misses a signal.
        WATCHDOG.call_once(|| drop(std::thread::Builder::new().spawn(exit_if_blocked)));
        Ok(signals)
    }

    pub(super) fn add(&mut self, signals: &[Signal]) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::error(format!("cannot listen for signals: {error}"));
        for &signal in signals {
            if self.streams.iter().all(|(known, _)| *known != signal) {
                self.streams
                    .push((signal, unix::signal(SignalKind::from_raw(signal.as_raw())).map_err(failed)?));
            }
        }
        Ok(())
    }

    async fn receive(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    pub(super) async fn next(&mut self) -> Signal {
        let signal = self.receive().await;
        if TERMINATION_SIGNALS.contains(&signal) {
            IS_NOTICED.store(true, Ordering::Relaxed);
        }
        if matches!(signal, Signal::INT | Signal::TERM | Signal::HUP | Signal::QUIT) {
            self.end.get_or_insert(signal);
            self.final_end = self.final_end.or((signal != Signal::HUP).then_some(signal));
        }
        signal
    }

    /// Completes `work`, and only records the signals that come meanwhile.
    pub(crate) async fn record_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                _ = self.next() => {}
                result = &mut work => return result,
            }
        }
    }

    /// The exit code for the first signal other than SIGHUP that has asked this process to end.
    pub(crate) fn final_exit_code(&self) -> Option<u8> {
        self.final_end.map(|signal| exit_code(signal.as_raw()))
    }

    /// Waits until this process is asked to end, and returns the signal.
    pub(crate) async fn wait_for_termination(&mut self) -> Signal {
        loop {
            if let Some(signal) = self.end {
                return signal;
            }
            if self.next().await == Signal::TSTP {
                terminal::suspend();
            }
        }
    }

    /// Waits until this process is asked to end.
    pub(crate) async fn terminated(&mut self) -> Failure {
        Failure::passed(exit_code(self.wait_for_termination().await.as_raw()))
    }

    /// Waits for `work`, or fails when this process is asked to end.
    pub(crate) async fn unless_terminated<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            done = work => Ok(done),
            end = self.terminated() => Err(end),
        }
    }

    /// The failure of a process that was asked to end, if it was.
    pub(crate) fn end(&self) -> Option<Failure> {
        Some(Failure::passed(exit_code(self.end?.as_raw())))
    }
}

/// The exit code of a process that a signal has terminated, by the convention of shells.
pub(super) fn exit_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

fn exit_if_blocked() -> Result<(), Failure> {
    let signal = endpoints::runtime()?.block_on(async {
        let mut signals = Signals::default();
        signals.add(&TERMINATION_SIGNALS)?;
        Ok::<_, Failure>(signals.receive().await)
    })?;

    std::thread::sleep(WATCHDOG_TIMEOUT);
    if !IS_NOTICED.load(Ordering::Relaxed) {
        std::process::exit(exit_code(signal.as_raw()).into());
    }
    Ok(())
}
