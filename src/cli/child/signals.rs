//! The signals to this process. Every command that waits for the cluster hears them here, so that all commands
//! treat SIGINT and SIGTERM alike.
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
const ENDING: [Signal; 2] = [Signal::INT, Signal::TERM];
/// The other signals that a user's command gets, too.
const PASSED_ON: [Signal; 4] = [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The time in which a command must notice a signal. An fsync takes less, and a container engine waits longer.
const PATIENCE: Duration = Duration::from_secs(3);

/// Whether the command knows that it was asked to end.
static IS_NOTICED: AtomicBool = AtomicBool::new(false);

/// The signals to this process. All functions need a runtime.
#[derive(Default)]
pub struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// The first signal that asked this process to end.
    end: Option<Signal>,
}

impl Signals {
    /// Listens for all signals that a user's command would get.
    pub fn listen() -> Result<Self, Failure> {
        let mut signals = Self::ending()?;
        // To listen for SIGHUP would undo `nohup`, also for the command.
        let wanted = |signal: &Signal| *signal != Signal::HUP || !platform::ignores_hangup();
        signals.add(&PASSED_ON.into_iter().filter(wanted).collect::<Vec<_>>())?;
        Ok(signals)
    }

    /// Listens for SIGINT and SIGTERM.
    pub fn ending() -> Result<Self, Failure> {
        static WATCHDOG: Once = Once::new();
        let mut signals = Self::default();
        signals.add(&ENDING)?;
        // Without the thread, only a blocked command misses a signal.
        WATCHDOG.call_once(|| drop(std::thread::Builder::new().spawn(end_if_blocked)));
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
        if ENDING.contains(&signal) {
            IS_NOTICED.store(true, Ordering::Relaxed);
        }
        if matches!(signal, Signal::INT | Signal::TERM | Signal::HUP | Signal::QUIT) {
            self.end.get_or_insert(signal);
        }
        signal
    }

    /// Waits until this process is asked to end, and returns the signal.
    pub async fn asked_to_end(&mut self) -> Signal {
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
    pub async fn until_end(&mut self) -> Failure {
        Failure::passed(exit_code(self.asked_to_end().await.as_raw()))
    }

    /// Waits for `work`, or fails when this process is asked to end.
    pub async fn or_end<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            done = work => Ok(done),
            end = self.until_end() => Err(end),
        }
    }

    /// The failure of a process that was asked to end, if it was.
    pub fn end(&self) -> Option<Failure> {
        Some(Failure::passed(exit_code(self.end?.as_raw())))
    }
}

/// The exit code for the end by a signal, as shells have it.
pub(super) fn exit_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

fn end_if_blocked() -> Result<(), Failure> {
    let signal = endpoints::runtime()?.block_on(async {
        let mut signals = Signals::default();
        signals.add(&ENDING)?;
        Ok::<_, Failure>(signals.receive().await)
    })?;

    std::thread::sleep(PATIENCE);
    if !IS_NOTICED.load(Ordering::Relaxed) {
        std::process::exit(exit_code(signal.as_raw()).into());
    }
    Ok(())
}
