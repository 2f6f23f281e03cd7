//! What a shell does for its jobs: gives the terminal to the command, and suspends it at Ctrl-Z.

use std::thread;
use std::time::Duration;

use lock::Loss;
use lock_job::terminal::{self, Terminal, has_job_control};
use lock_job::{ProcessInfo, REACTION_TIME, in_group, own_group};
use rustix::process::{Signal, kill_current_process_group};
use tokio::time::Instant;

use super::Supervision;

/// How long all processes of a command may take to stop after Ctrl-Z. On a busy machine, a signal
/// takes effect late.
const SUSPENSION_TIME: Duration = Duration::from_secs(3);

/// Interval at which reactions are checked.
const REACTION_CHECK_INTERVAL: Duration = Duration::from_millis(10);

impl Supervision<'_> {
    /// Handles that a signal has stopped the command.
    pub(super) fn stopped(&mut self, signal: Signal) {
        let id = self.tree().command().as_raw_nonzero().get();
        if !lock_job::process(id).is_some_and(|command| command.is_stopped()) {
            // It was continued in the meantime.
            return;
        }
        match signal {
            Signal::TTIN | Signal::TTOU => {
                self.needs_terminal = true;
                self.give_terminal();
                if self.needs_terminal && has_job_control() {
                    self.output.message("the command waits for the terminal: run fg");
                }
            }
            // Without job control, the command would remain stopped.
            Signal::TSTP if !has_job_control() => self.tree().signal_group(Signal::CONT),
            // The user has pressed Ctrl-Z, or the command has stopped itself. The shell expects
            // that the whole job stops: this process, and the others of its pipeline.
            _ if self.take_terminal_back() => {
                kill_current_process_group(Signal::TSTP).ok();
            }
            _ => {}
        }
    }

    /// Gives the terminal to the command from the beginning, unless others of a pipeline or a
    /// script may need it too. They share the process group of this process.
    pub(super) fn give_terminal_at_start(&mut self) {
        if let Some(terminal) = &self.terminal
            && own_group().is_some_and(|group| in_group(group).len() == 1)
        {
            // Fails if the terminal was closed.
            terminal.give_to(self.tree().command()).ok();
        }
    }

    /// Gives the terminal to the command as soon as this process is in the foreground.
    pub(super) fn give_terminal(&mut self) {
        let given = self.terminal.as_ref().map(|terminal| terminal.give_to(self.tree().command()));
        // Without a terminal, the command gets an error when it continues.
        if !matches!(given, Some(Ok(false))) {
            self.needs_terminal = false;
            self.tree().signal_group(Signal::CONT);
        }
    }

    /// Stops the command, and then this process, until the shell continues it. Without renewals,
    /// the lock may be lost meanwhile. The command continues only if it is still held.
    pub(super) fn suspend(&mut self) {
        // A `lock run` in the group stops its own command, and later continues it only if its own
        // lock is still held. All others are stopped here.
        self.tree().send_to_group(Signal::TSTP);
        let stopped = self.stop_running();
        let running: Vec<_> =
            self.tree().processes().into_iter().filter(|process| !process.is_stopped()).collect();
        let had_terminal = self.take_terminal_back();
        if let Some(process) = running.first() {
            self.output.message(format_args!("{process} cannot be suspended, so the lock is kept"));
        } else {
            terminal::suspend();
            // The shell has continued this process.
            if self.guard.left() <= self.treatment.grace {
                return self.lose(Loss::Silence, true);
            }
        }
        if had_terminal && let Some(terminal) = &self.terminal {
            // In the background, the command gets the terminal when it needs it.
            terminal.give_to(self.tree().command()).ok();
        }
        self.tree().signal_group(Signal::CONT);
        for process in stopped {
            process.signal(Signal::CONT).ok();
        }
    }

    /// Stops all processes of the command that SIGTSTP does not stop, and returns them.
    fn stop_running(&self) -> Vec<ProcessInfo> {
        let begun = Instant::now();
        let mut stopped = Vec::new();
        loop {
            let running =
                self.tree().processes().into_iter().filter(|process| !process.is_stopped());
            let running: Vec<_> = running.collect();
            let is_late = self.guard.left() <= self.treatment.grace;
            if running.is_empty() || is_late || begun.elapsed() > SUSPENSION_TIME {
                return stopped;
            }
            // Until then, SIGTSTP may still take effect. Later, running processes may start others.
            if begun.elapsed() > REACTION_TIME / 10 {
                let may_stop = |process: &ProcessInfo| process.signal(Signal::STOP).is_ok();
                let signaled: Vec<_> = running.into_iter().filter(may_stop).collect();
                if signaled.is_empty() {
                    return stopped;
                }
                stopped.extend(signaled);
            }
            thread::sleep(REACTION_CHECK_INTERVAL);
        }
    }

    /// Returns whether the command had the terminal.
    pub(super) fn take_terminal_back(&self) -> bool {
        self.terminal.as_ref().is_some_and(Terminal::take_back)
    }
}
