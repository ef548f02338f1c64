//! Lends the terminal to a command, as a shell does.
//!
//! A terminal belongs to one process group, its foreground. The kernel stops any other group that reads from it or
//! changes its modes, for example to ask for a password. So a command becomes the foreground when it needs the
//! terminal, and this process takes it back when the command ends.

use std::fs::File;
use std::io::{self, IsTerminal};

use nix::sys::signal::{SigSet, Signal, raise};
use nix::unistd::{getpgrp, getpid};
use rustix::process::{Pid, test_kill_process_group};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// The controlling terminal of this process.
pub(crate) struct Terminal {
    file: File,
    /// The modes from before the command had the terminal.
    modes: Option<Termios>,
}

impl Terminal {
    /// Returns `None` in a service or a cron job.
    pub(crate) fn open() -> Option<Self> {
        Some(Self { file: File::open("/dev/tty").ok()?, modes: None })
    }

    /// Whether this process is a whole job of an interactive shell, so that no pipeline or script around it needs the
    /// terminal.
    pub(crate) fn is_exclusive(&self) -> bool {
        getpgrp() == getpid() && io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    pub(crate) fn belongs_to(&self, group: Pid) -> bool {
        tcgetpgrp(&self.file) == Ok(group)
    }

    /// Returns whether the group has the terminal now. A process in the background has none to lend.
    pub(crate) fn lend(&mut self, group: Pid) -> bool {
        if own_group().is_some_and(|own| self.belongs_to(own)) {
            self.modes = self.modes.take().or_else(|| tcgetattr(&self.file).ok());
            let _ = tcsetpgrp(&self.file, group);
        }
        self.belongs_to(group)
    }

    /// Returns whether the group had the terminal.
    pub(crate) fn take_back(&self, group: Pid) -> bool {
        // The command may have passed the terminal on to a group that has ended.
        let is_lent = |foreground| foreground == group || test_kill_process_group(foreground).is_err();
        let (true, Some(own)) =
            (self.modes.is_some() && tcgetpgrp(&self.file).is_ok_and(is_lent), own_group())
        else {
            return false;
        };

        // This process is in the background, so the kernel would stop it for this call.
        let stop = SigSet::from(Signal::SIGTTOU);
        let is_taken = stop.thread_block().is_ok() && tcsetpgrp(&self.file, own).is_ok();
        let _ = stop.thread_unblock();
        is_taken
    }

    /// Undoes the changes of a command that was killed, such as an echo that is off.
    pub(crate) fn restore_modes(&self) {
        if let Some(modes) = &self.modes {
            let _ = tcsetattr(&self.file, OptionalActions::Now, modes);
        }
    }
}

fn own_group() -> Option<Pid> {
    Pid::from_raw(getpgrp().as_raw())
}

/// Stops this process after Ctrl-Z, until the shell continues it.
///
/// SIGTSTP would only reach our own listener. SIGSTOP would also stop a process without a shell that could continue
/// it, whereas the kernel ignores SIGTTIN there.
pub(crate) fn suspend() {
    let _ = raise(Signal::SIGTTIN);
}
