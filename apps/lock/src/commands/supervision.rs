//! Runs a command as long as a lock is held: forwards signals, gives it the terminal, and stops it
//! when the lock is lost.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::thread;
use std::time::Duration;

use lock::{Guard, Loss};
use paxos_app::output::Output;
use paxos_app::signals::is_ignored;
use rustix::process::{Signal, kill_current_process_group};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{Instant, sleep, sleep_until};

use crate::commands::process_group::{Change, ProcessGroup};
use crate::commands::process_info::ProcessInfo;
use crate::commands::processes::{descendants, in_group, own_group};
use crate::commands::system::{self, adopt_orphans, reap_orphans};
use crate::commands::terminal::{self, Terminal, has_job_control};

/// Interval of clock checks. Timers stand still while the machine is suspended.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A process that does not react to a signal within this time cannot be stopped.
const REACTION_TIME: Duration = Duration::from_secs(1);

/// How long all processes of a command may take to stop after Ctrl-Z. On a busy machine, a signal
/// takes effect late.
const SUSPENSION_TIME: Duration = Duration::from_secs(3);

/// Interval at which reactions are checked.
const REACTION_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Signals that are forwarded to the command.
const FORWARDED_SIGNALS: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

/// How a command is treated.
#[derive(Clone, Copy, Debug)]
pub struct Treatment {
    /// The first signal when the lock is lost.
    pub on_lost: Signal,
    /// How long before the end of the ttl the command must begin to stop.
    pub grace: Duration,
    /// Whether processes that the command leaves behind continue.
    pub leaves_processes: bool,
}

/// How a command has ended.
#[derive(Clone, Copy, Debug)]
pub struct CommandEnd {
    /// Its exit code, as a shell reports it.
    pub code: u8,
    /// Whether SIGINT has ended it.
    pub interrupted: bool,
    /// Whether a signal has ended it, or a process that it reports as a shell does.
    pub was_killed: bool,
    /// Why the lock was lost before, if it was.
    pub loss: Option<Loss>,
}

/// A command that runs under a lock.
///
/// Invariant: none of its processes runs longer than the ttl after the last acknowledged renewal
/// was sent, unless this process was stopped with SIGSTOP, the process belongs to another user and
/// there is no control group, or an admin has released the lock.
pub struct Supervision<'a> {
    guard: &'a Guard,
    group: ProcessGroup,
    treatment: Treatment,
    output: &'a Output,
    terminal: Option<Terminal>,
    /// The command is stopped until it gets the terminal.
    needs_terminal: bool,
    lost: Option<Loss>,
    /// The command has received SIGKILL because the ttl is over.
    killed: bool,
    /// The processes that SIGKILL did not end have been reported.
    has_reported: bool,
    /// When to kill processes of other users, which did not get SIGTERM.
    kill_protected_at: Option<Instant>,
}

impl<'a> Supervision<'a> {
    /// Supervises the command in `group`, which has just started.
    pub fn new(
        guard: &'a Guard,
        group: ProcessGroup,
        treatment: Treatment,
        output: &'a Output,
    ) -> Self {
        Supervision {
            guard,
            group,
            treatment,
            output,
            terminal: Terminal::open(),
            needs_terminal: false,
            lost: None,
            killed: false,
            has_reported: false,
            kill_protected_at: None,
        }
    }

    /// Waits until the command ends.
    ///
    /// # Errors
    /// The error of the operating system if the exit code is unknown.
    pub async fn run(mut self, signals: &mut Receiver<Signal>) -> io::Result<CommandEnd> {
        let mut children = signal(SignalKind::child())?;
        adopt_orphans();
        self.give_terminal_at_start();
        loop {
            tokio::select! {
                biased;
                loss = self.guard.lost(), if self.lost.is_none() => {
                    let kills = loss == Loss::Gone;
                    self.lose(loss, if kills { Signal::KILL } else { self.treatment.on_lost });
                }
                // After a suspension, this check of the clock fires before any timer of a renewal.
                () = ttl_end(self.guard), if !self.killed => {
                    self.killed = true;
                    self.lose(Loss::Silence, Signal::KILL);
                }
                Some(signal) = signals.recv() => match signal {
                    Signal::TSTP | Signal::TTIN | Signal::TTOU => self.suspend(),
                    signal => self.forward(signal),
                },
                change = self.group.changed() => match change {
                    Change::Ended => break,
                    Change::Stopped(signal) => self.stopped(signal),
                },
                _ = children.recv() => reap_orphans(self.group.id()),
                () = sleep(CLOCK_CHECK_INTERVAL), if self.needs_terminal => self.give_terminal(),
                () = sleep_until(self.kill_protected_at.unwrap_or_else(Instant::now)),
                    if self.kill_protected_at.is_some() =>
                {
                    self.kill_protected_at = None;
                    self.group.kill_control_group();
                }
                () = sleep(REACTION_TIME), if self.killed && !self.has_reported => {
                    self.report_survivors();
                }
            }
        }
        self.stop_remaining().await;
        self.take_terminal_back();
        if let (Some(terminal), Some(_)) = (&self.terminal, self.lost) {
            terminal.restore_modes();
        }
        let status = self.group.reap()?;
        let signal = status.signal();
        // As a shell does: its own code, or 128 plus the number of the signal.
        let code = status.code().map(|code| u8::try_from(code).unwrap_or(u8::MAX));
        let signal = signal.and_then(Signal::from_named_raw);
        let code = code.or(signal.map(exit_code)).unwrap_or(u8::MAX);
        let interrupted = signal == Some(Signal::INT);
        let mut ending_signals = FORWARDED_SIGNALS.into_iter().chain([Signal::KILL]);
        let was_killed = signal.is_some() || ending_signals.any(|signal| code == exit_code(signal));
        Ok(CommandEnd { code, interrupted, was_killed, loss: self.lost })
    }

    /// Forwards a signal to the command. SIGTERM also ends processes of other users, after the
    /// grace period.
    fn forward(&mut self, signal: Signal) {
        let protected: Vec<_> =
            descendants().into_iter().filter(ProcessInfo::is_protected).collect();
        self.group.signal(signal);
        let Some(process) = protected.first() else { return };
        if signal == Signal::TERM && self.group.has_control_group() {
            self.kill_protected_at = Some(Instant::now() + self.treatment.grace);
        } else {
            self.output.message(format_args!(
                "{process} belongs to another user, and does not receive the signal"
            ));
        }
    }

    fn lose(&mut self, loss: Loss, signal: Signal) {
        self.lost = self.lost.or(Some(loss));
        match signal {
            Signal::KILL => self.group.kill_all(),
            signal => self.group.signal(signal),
        }
    }

    /// Handles that a signal has stopped the command.
    fn stopped(&mut self, signal: Signal) {
        let id = self.group.id().as_raw_nonzero().get();
        if !system::process(id).is_some_and(|command| command.is_stopped()) {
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
            Signal::TSTP if !has_job_control() => self.group.signal(Signal::CONT),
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
    fn give_terminal_at_start(&mut self) {
        if own_group().is_some_and(|group| in_group(group).len() == 1)
            && let Some(terminal) = &self.terminal
        {
            // Fails if the terminal was closed.
            terminal.give_to(self.group.id()).ok();
        }
    }

    /// Gives the terminal to the command as soon as this process is in the foreground.
    fn give_terminal(&mut self) {
        let given = self.terminal.as_ref().map(|terminal| terminal.give_to(self.group.id()));
        // Without a terminal, the command gets an error when it continues.
        if !matches!(given, Some(Ok(false))) {
            self.needs_terminal = false;
            self.group.signal(Signal::CONT);
        }
    }

    /// Stops the command, and then this process, until the shell continues it. Without renewals,
    /// the lock may be lost meanwhile. The command continues only if it is still held.
    fn suspend(&mut self) {
        if !has_job_control() {
            return self.group.signal(Signal::CONT);
        }
        // A `lock run` in the group stops its own command, and later continues it only if its own
        // lock is still held. All others are stopped here.
        self.group.send(Signal::TSTP);
        let stopped = self.stop_running();
        let running: Vec<_> =
            descendants().into_iter().filter(|process| !process.is_stopped()).collect();
        let had_terminal = self.take_terminal_back();
        if let Some(process) = running.first() {
            self.output.message(format_args!("{process} cannot be suspended, so the lock is kept"));
        } else {
            terminal::suspend();
            // The shell has continued this process.
            if self.guard.left() <= self.treatment.grace {
                return self.lose(Loss::Silence, Signal::KILL);
            }
        }
        if had_terminal && let Some(terminal) = &self.terminal {
            // In the background, the command gets the terminal when it needs it.
            terminal.give_to(self.group.id()).ok();
        }
        self.group.signal(Signal::CONT);
        for process in stopped {
            process.signal(Signal::CONT).ok();
        }
    }

    /// Stops all processes of the command that SIGTSTP does not stop, and returns them.
    fn stop_running(&self) -> Vec<ProcessInfo> {
        let begun = Instant::now();
        let mut stopped = Vec::new();
        loop {
            let running = descendants().into_iter().filter(|process| !process.is_stopped());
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
    fn take_terminal_back(&self) -> bool {
        self.terminal.as_ref().is_some_and(Terminal::take_back)
    }

    /// Stops processes that still run after the command has ended.
    async fn stop_remaining(&mut self) {
        if self.lost.is_none() {
            if self.treatment.leaves_processes {
                return;
            }
            // Helpers of the command may still write their last output.
            self.await_end(REACTION_TIME.min(self.guard.left())).await;
        }
        let remaining = self.group.running();
        match self.lost {
            Some(_) => self.group.kill_all(),
            None => self.group.signal(Signal::KILL),
        }
        self.await_end(REACTION_TIME).await;
        let mut survivors = self.group.running();
        if !survivors.is_empty() && self.group.kill_control_group() {
            self.await_end(REACTION_TIME).await;
            survivors = self.group.running();
        }
        let ended: Vec<_> =
            remaining.iter().filter(|process| !survivors.contains(process)).collect();
        if !ended.is_empty() && self.lost.is_none() {
            let names: Vec<_> = ended.iter().map(ToString::to_string).collect();
            self.output.message(format_args!(
                "stopped processes that the command had left running: {}; with -o they continue",
                names.join(", ")
            ));
        }
        if !survivors.is_empty() {
            self.report_survivors();
        }
    }

    /// Waits until the process group has ended, but not longer than `limit`.
    async fn await_end(&self, limit: Duration) {
        let end = Instant::now() + limit;
        while !self.group.running().is_empty() && Instant::now() < end {
            sleep(REACTION_CHECK_INTERVAL).await;
        }
    }

    /// Reports processes that SIGKILL did not end.
    fn report_survivors(&mut self) {
        self.has_reported = true;
        let survivors: Vec<_> = descendants().iter().map(ToString::to_string).collect();
        if !survivors.is_empty() {
            self.output.message(format_args!(
                "these processes cannot be stopped: {}; they continue without the lock",
                survivors.join(", ")
            ));
        }
    }
}

/// The exit code with which a shell reports that this signal has ended a command.
pub fn exit_code(signal: Signal) -> u8 {
    128 + signal.as_raw() as u8
}

/// Resolves at the end of the ttl.
async fn ttl_end(guard: &Guard) {
    loop {
        let left = guard.left();
        if left.is_zero() {
            return;
        }
        sleep(left.min(CLOCK_CHECK_INTERVAL)).await;
    }
}

/// Receives the signals that stop a job, and those that are forwarded to the command. Signals that
/// were ignored when this process started stay ignored, as `nohup` expects.
///
/// # Errors
/// The error of the operating system.
pub fn catch_signals() -> io::Result<Receiver<Signal>> {
    let (sender, signals) = channel(1);
    for caught in FORWARDED_SIGNALS.into_iter().chain([Signal::TSTP, Signal::TTIN, Signal::TTOU]) {
        let kind = SignalKind::from_raw(caught.as_raw());
        if is_ignored(kind) {
            continue;
        }
        let mut received = signal(kind)?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while received.recv().await.is_some() && sender.send(caught).await.is_ok() {}
        });
    }
    Ok(signals)
}
