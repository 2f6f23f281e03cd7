//! The terminal, which one process group at a time can use: the foreground process group. The
//! supervisor gives it to its command, as a shell does.

use std::fs::File;
use std::io;

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{getpgrp, getsid};
use rustix::process::{Pid, getpid, getppid, kill_process};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

use crate::{processes, system};

/// The terminal that controls this process.
pub struct Terminal {
    file: File,
    modes: Termios,
}

impl Terminal {
    /// Opens the terminal, if there is one.
    pub fn open() -> Option<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty").ok()?;
        let modes = tcgetattr(&file).ok()?;
        Some(Terminal { file, modes })
    }

    /// Whether this process group is in the foreground.
    ///
    /// # Errors
    /// If the terminal was closed.
    fn is_mine(&self) -> io::Result<bool> {
        Ok(Some(tcgetpgrp(&self.file)?) == processes::own_group())
    }

    /// Makes a process group the foreground process group, if this one is. Returns whether the
    /// group is in the foreground now.
    ///
    /// # Errors
    /// If the terminal was closed.
    pub fn give_to(&self, group: Pid) -> io::Result<bool> {
        if self.is_mine()? {
            tcsetpgrp(&self.file, group)?;
        }
        Ok(tcgetpgrp(&self.file)? == group)
    }

    /// Makes this process group the foreground process group again, if the present one belongs to
    /// the command or has ended. Returns whether it did.
    pub fn take_back(&self) -> bool {
        let Ok(owner) = tcgetpgrp(&self.file) else { return false };
        let Some(own) = processes::own_group() else { return false };
        let members = processes::in_group(owner);
        let descendants = processes::descendants();
        let is_of_command =
            members.is_empty() || members.iter().any(|process| descendants.contains(process));
        if owner == own || !is_of_command {
            return false;
        }
        self.change(|file| tcsetpgrp(file, own));
        true
    }

    /// Restores the modes that the terminal had before the command. A killed editor leaves others.
    pub fn restore_modes(&self) {
        self.change(|file| tcsetattr(file, OptionalActions::Now, &self.modes));
    }

    /// The system stops a background process that changes the terminal, unless the process blocks
    /// this signal.
    fn change(&self, change: impl FnOnce(&File) -> rustix::io::Result<()>) {
        let mut stop = SigSet::empty();
        stop.add(Signal::SIGTTOU);
        stop.thread_block().ok();
        // Fails if the terminal was closed.
        change(&self.file).ok();
        stop.thread_unblock().ok();
    }
}

/// Stops this process until the shell continues it. Does nothing without a shell with job control,
/// because the process would remain stopped.
pub fn suspend() {
    if has_job_control() {
        kill_process(getpid(), rustix::process::Signal::STOP).ok();
    }
}

/// Whether a shell with job control started this process, so that it can continue a stopped one.
/// That is the case if an ancestor in the same session has another process group.
pub fn has_job_control() -> bool {
    let Ok(session) = getsid(None) else { return false };
    let session = session.as_raw();
    let group = getpgrp().as_raw();
    let mut ancestor = getppid().and_then(|parent| system::process(parent.as_raw_nonzero().get()));
    while let Some(process) = ancestor {
        if process.session != session || process.group != group {
            return process.session == session;
        }
        ancestor = system::process(process.parent);
    }
    false
}
