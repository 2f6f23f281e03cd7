//! Runs a job as long as a lock is held: forwards signals, gives it the terminal, and stops all its
//! processes when the command ends or the lock is lost.
//!
//! SIGTERM is sent only once, so that it does not interrupt a cleanup. A process that starts
//! afterwards gets only SIGKILL. Below a program that forwards signals itself, such as `timeout`, a
//! process can still get SIGTERM twice.

mod job_control;

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use lock::{Guard, Loss};
use lock_job::terminal::{Terminal, has_job_control};
use lock_job::{
    CLOCK_CHECK_INTERVAL, GuardProcess, GuardedJob, JobChange, JobSpec, ProcessInfo, ProcessTree,
    REACTION_TIME, uptime,
};
use paxos_app::block_on;
use paxos_app::exit::Exit;
use paxos_app::output::Output;
use rustix::process::Signal;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep_until};

use crate::commands::job_signals::{self, ENDING_SIGNALS, catch_server_signals, exit_code};

/// After the command has ended, its helpers get this long to write their last output.
const LAST_OUTPUT_TIME: Duration = Duration::from_secs(1);

/// How a command is treated.
#[derive(Clone, Copy, Debug)]
pub struct Treatment {
    /// Whether the first signal after a loss is SIGKILL, instead of SIGTERM.
    pub kills_at_once: bool,
    /// How long before the end of the ttl the job must begin to stop. Remaining processes get this
    /// time too.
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

impl CommandEnd {
    fn new(status: ExitStatus, loss: Option<Loss>) -> CommandEnd {
        let signal = status.signal();
        // As a shell does: its own code, or 128 plus the number of the signal.
        let code = status.code().or(signal.map(|signal| 128 + signal));
        let code = code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX);
        let interrupted = signal == Some(Signal::INT.as_raw());
        let mut ending_signals = ENDING_SIGNALS.into_iter().chain([Signal::KILL]);
        let was_killed = signal.is_some() || ending_signals.any(|signal| code == exit_code(signal));
        CommandEnd { code, interrupted, was_killed, loss }
    }
}

/// A job that runs under a lock.
///
/// Invariant: none of its processes runs longer than the ttl after the last acknowledged renewal
/// was sent, unless this process was stopped with SIGSTOP, this process and the guard were both
/// killed, the process belongs to another user and there is no control group, or an admin has
/// released the lock.
pub struct Supervision<'a> {
    guard: &'a Guard,
    job: GuardedJob,
    treatment: Treatment,
    output: &'a Output,
    server_signals: Receiver<i32>,
    terminal: Option<Terminal>,
    /// The command is stopped until it gets the terminal.
    needs_terminal: bool,
    lost: Option<Loss>,
    stage: Stage,
    /// How the command has ended.
    status: Option<ExitStatus>,
    /// All processes have received SIGTERM. Many programs skip their cleanup at a second one.
    is_terminated: bool,
    /// The processes that still ran [`LAST_OUTPUT_TIME`] after the end of the command.
    remaining: Vec<ProcessInfo>,
    /// When to kill processes of other users, which did not get SIGTERM.
    kill_protected_at: Option<Instant>,
}

/// How far the end of a job has come. The end of the ttl leads to `Killing` from every stage.
#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Nothing is due before the command ends or the lock is lost.
    Running,
    /// The command has ended. The remaining processes get SIGTERM at this time.
    LastOutput(Instant),
    /// The remaining processes get SIGKILL at this time.
    Grace(Instant),
    /// The lock is lost. All processes have until the end of the ttl.
    Lost,
    /// All processes get SIGKILL, since this time.
    Killing(Instant),
    /// Some processes have outlasted SIGKILL. They get it again at this time.
    Surviving(Instant),
}

impl<'a> Supervision<'a> {
    /// Starts a job.
    ///
    /// # Errors
    /// Why the command did not start.
    pub async fn start(
        guard: &'a Guard,
        spec: JobSpec,
        treatment: Treatment,
        output: &'a Output,
    ) -> io::Result<Self> {
        let terminal = Terminal::open();
        let server_signals = catch_server_signals();
        Ok(Supervision {
            guard,
            job: GuardedJob::start(spec, ttl_end(guard), treatment.kills_at_once).await?,
            treatment,
            output,
            server_signals,
            terminal,
            needs_terminal: false,
            lost: None,
            stage: Stage::Running,
            status: None,
            is_terminated: false,
            remaining: Vec::new(),
            kill_protected_at: None,
        })
    }

    /// Waits until the job ends.
    ///
    /// # Errors
    /// Why the command did not start.
    pub async fn run(mut self, signals: &mut Receiver<Signal>) -> io::Result<CommandEnd> {
        self.give_terminal_at_start();
        let mut next_check = Instant::now();
        loop {
            tokio::select! {
                biased;
                loss = self.guard.lost(), if self.lost.is_none() => {
                    let kills = loss == Loss::Gone || self.treatment.kills_at_once;
                    self.lose(loss, kills);
                }
                () = sleep_until(next_check) => {
                    self.check_clock();
                    if self.must_give_up() {
                        break;
                    }
                    let left = Some(self.guard.left()).filter(|left| !left.is_zero());
                    let pause = left.unwrap_or(Duration::MAX).min(CLOCK_CHECK_INTERVAL);
                    next_check = Instant::now() + pause;
                }
                Some(signal) = signals.recv() => self.on_signal(signal),
                Some(number) = self.server_signals.recv() => self.signal_command(number),
                change = self.job.changed() => match change {
                    JobChange::CommandStopped(signal) => self.stopped(signal),
                    JobChange::CommandEnded(status) => {
                        self.status = Some(status);
                        if let Stage::Running = self.stage {
                            if self.treatment.leaves_processes {
                                break;
                            }
                            self.stage = Stage::LastOutput(Instant::now() + LAST_OUTPUT_TIME);
                        }
                    }
                    JobChange::GuardDied => {
                        self.output.message("the guard process has died, so the job is killed");
                        self.status.get_or_insert(killed());
                        self.kill();
                    }
                    JobChange::Ended => break,
                },
            }
        }
        self.finish().await
    }

    fn tree(&self) -> &ProcessTree {
        self.job.tree()
    }

    /// Passes the end of the ttl to the guard, and ends a stage if its time is over.
    fn check_clock(&mut self) {
        let now = Instant::now();
        self.job.extend_until(ttl_end(self.guard));
        if self.guard.left().is_zero() {
            self.lost = self.lost.or(Some(Loss::Silence));
        }
        if self.kill_protected_at.take_if(|at| *at <= now).is_some() {
            self.tree().kill_control_group();
        }
        if self.needs_terminal {
            self.give_terminal();
        }
        match self.stage {
            Stage::Killing(since) if now >= since + REACTION_TIME => {
                report_survivors(&self.tree().survivors(), self.output);
                self.stage = Stage::Surviving(now);
            }
            Stage::Killing(_) => self.job.kill(),
            Stage::Surviving(at) if now >= at => {
                self.job.kill();
                self.stage = Stage::Surviving(now + REACTION_TIME);
            }
            Stage::Surviving(_) => {}
            _ if self.guard.left().is_zero() => self.kill(),
            Stage::LastOutput(end) if now >= end => {
                self.remaining = self.tree().processes();
                if !self.is_terminated {
                    self.tree().terminate();
                }
                self.stage = Stage::Grace(now + self.treatment.grace);
            }
            Stage::Grace(end) if now >= end => self.kill(),
            _ => {}
        }
    }

    /// Whether the command has ended, and has left only processes that cannot be stopped. A process
    /// that only takes long to die keeps the lock.
    fn must_give_up(&self) -> bool {
        matches!(self.stage, Stage::Surviving(_))
            && self.status.is_some()
            && self.tree().is_out_of_reach()
    }

    async fn finish(mut self) -> io::Result<CommandEnd> {
        self.take_terminal_back();
        if let (Some(terminal), Some(_)) = (&self.terminal, self.lost) {
            terminal.restore_modes();
        }
        if !self.remaining.is_empty() && self.lost.is_none() {
            self.report_remaining();
        }
        self.job.finish().await?;
        Ok(CommandEnd::new(self.status.unwrap_or_else(killed), self.lost))
    }

    /// Names the processes that the command had left running, and that have ended.
    fn report_remaining(&mut self) {
        let survivors = self.tree().processes();
        self.remaining.retain(|process| !survivors.contains(process));
        if !self.remaining.is_empty() {
            self.output.message(format_args!(
                "stopped processes that the command had left running: {}; with -o they continue",
                ProcessInfo::list(&self.remaining)
            ));
        }
    }

    fn on_signal(&mut self, signal: Signal) {
        match signal {
            // No terminal has sent them. Some servers change their number of workers.
            Signal::TTIN | Signal::TTOU if self.terminal.is_none() => {
                self.signal_command(signal.as_raw());
            }
            Signal::TSTP | Signal::TTIN | Signal::TTOU if has_job_control() => self.suspend(),
            Signal::TSTP => self.signal_command(signal.as_raw()),
            Signal::TTIN | Signal::TTOU => self.tree().signal_group(Signal::CONT),
            _ if ENDING_SIGNALS.contains(&signal) => self.forward(signal),
            _ => self.signal_command(signal.as_raw()),
        }
    }

    /// Sends a signal only to the command. It would end the processes that have no handler for it.
    fn signal_command(&self, number: i32) {
        if let Some(command) = self.tree().running_command() {
            job_signals::send(command, number);
        }
    }

    /// Forwards a signal that ends a job. SIGTERM also ends processes of other users, after the
    /// grace period.
    fn forward(&mut self, signal: Signal) {
        let protected = self.tree().processes().into_iter().find(ProcessInfo::is_protected);
        if signal == Signal::TERM && !self.treatment.leaves_processes {
            self.tree().terminate();
            self.is_terminated = true;
        } else {
            self.tree().signal_group(signal);
        }
        let Some(process) = protected else { return };
        if signal == Signal::TERM && self.tree().has_control_group() {
            self.kill_protected_at = Some(Instant::now() + self.treatment.grace);
        } else {
            self.output.message(format_args!(
                "{process} belongs to another user, and does not receive the signal"
            ));
        }
    }

    fn lose(&mut self, loss: Loss, kills: bool) {
        self.lost = self.lost.or(Some(loss));
        // After a suspension, the ttl may be over already.
        if kills || self.guard.left().is_zero() {
            self.kill();
        } else if let Stage::Running | Stage::LastOutput(_) = self.stage {
            self.tree().terminate();
            self.stage = Stage::Lost;
        }
    }

    fn kill(&mut self) {
        self.job.kill();
        if !matches!(self.stage, Stage::Killing(_) | Stage::Surviving(_)) {
            self.stage = Stage::Killing(Instant::now());
        }
    }
}

/// The hidden command `guard`.
///
/// # Errors
/// The error of the operating system if the command was not started.
pub fn run_guard(guard: &GuardProcess, output: &Output) -> anyhow::Result<Exit> {
    block_on(async {
        report_survivors(&guard.run().await?, output);
        Ok(Exit::Done)
    })
}

fn report_survivors(survivors: &[ProcessInfo], output: &Output) {
    if !survivors.is_empty() {
        output.message(format_args!(
            "these processes cannot be stopped: {}; they continue without the lock",
            ProcessInfo::list(survivors)
        ));
    }
}

/// The status of a process that SIGKILL has ended.
fn killed() -> ExitStatus {
    ExitStatus::from_raw(Signal::KILL.as_raw())
}

/// The end of the ttl on the clock of this machine. A delay in this function makes it earlier.
fn ttl_end(guard: &Guard) -> Duration {
    let now = uptime();
    now.saturating_add(guard.left())
}
