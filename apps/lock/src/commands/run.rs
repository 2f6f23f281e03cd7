//! `run`: runs a command only as long as a lock is held.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use lock::client::Grant;
use lock::{AcquireError, AcquireOptions, Guard, LockClient, LockServiceError, Period, Wait};
use lock_job::program::{self, NOT_EXECUTABLE, NOT_FOUND};
use lock_job::{ControlGroup, JobSpec};
use paxos_actors::Client;
use paxos_actors::client::{ClusterSecret, Variables};
use paxos_app::block_on;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::{Output, OutputFormat};
use rustix::process::{Signal, geteuid};
use signal_hook::low_level::emulate_default_handler;
use tokio::sync::mpsc::Receiver;
use tokio::time::timeout;

use crate::commands::acquire_options::LockOptions;
use crate::commands::job_credential::{CredentialFile, JobIssuer};
use crate::commands::job_signals::{catch_signals, exit_code};
use crate::commands::period_options::{PeriodOptions, report_skip};
use crate::commands::shared::{HELD, check_wait_ends, not_acquired};
use crate::commands::supervision::{CommandEnd, Supervision, Treatment};
use crate::commands::waiting::{WaitEnd, wait_for_lock};

/// How long to wait for the acknowledgement when a lock is released early.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

const EXAMPLES: &str = "\
Examples:
  lock run nightly ./backup.sh
  lock run nightly -n ./backup.sh             (exit 75 if it is held)
  lock run deploy -w 30 --ttl 1m -c 'store put --token $PAXOS_LOCK_TOKEN state'";

/// Run a command while holding a lock, and exit with the command's exit code
///
/// The command gets PAXOS_LOCK_TOKEN, PAXOS_LOCK_NAME and PAXOS_LOCK_SESSION in its environment.
/// It gets neither PAXOS_SECRET nor its file. In their place, it gets the credential of a client in
/// PAXOS_CREDENTIAL_FILE, so that it can call `lock` too. The lock is then held under that
/// identity, `client/lock-run`, except with --steal. A job that runs commands of an admin needs its
/// own secret, and must unset that variable.
///
/// The job is the command with all processes that it starts, also in other process groups and
/// sessions. Processes that still run one second after the command has ended get SIGTERM, and
/// SIGKILL after the grace period, unless -o is given. The lock is released when they have ended.
///
/// The lock is lost if no renewal was acknowledged for ttl minus grace. Each process of the job
/// then gets SIGTERM, and SIGKILL at the end of the ttl. No other client can get the lock before
/// that moment, unless an admin releases it. The exit code is then 76. If `lock run` is killed, its
/// guard process stops the job in the same way. If the cluster reports that the session has ended,
/// each process gets SIGKILL at once, because another client may hold the lock.
///
/// If `lock run` itself is suspended (SIGSTOP, or a suspended machine), or killed together with its
/// guard, the job is not stopped in time. Only the fencing token protects the resource then: the
/// resource must store the highest token that it has seen, and reject lower ones.
///
/// SIGTERM is forwarded to the whole job, and SIGINT, SIGHUP and SIGQUIT to the process group of
/// the command. Other signals, such as SIGUSR1, reach only the command. Other clients see the name
/// of the program in `lock show` and `lock queue`, but not its arguments.
///
/// A command of another user, such as sudo, can be stopped by root, and in services of `systemd
/// --user`, where `lock run` creates a control group. Elsewhere, run `lock run` itself as that
/// user.
///
/// Outside Linux, `lock run` needs `ps`. It cannot stop a process that has left the process group
/// of the command, once the parent of that process has ended. It forwards signals that `nohup` has
/// disabled, and real-time signals end it.
///
/// The command can use the terminal. Ctrl-Z stops it without renewing the lock, and `fg` continues
/// it if the lock is still held. The exit code is 127 if the command does not exist, and 126 if it
/// cannot be started.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RunWithLock {
    #[command(flatten)]
    options: RunOptions,
}

impl RunWithLock {
    /// Waits for the lock, runs the command, and releases the lock.
    ///
    /// # Errors
    /// If the cluster does not answer before the command starts, or another session holds the lock.
    pub fn run(&self, output: &Output) -> anyhow::Result<ExitCode> {
        block_on(self.options.run(output, None))
    }
}

/// The lock, the command, and how the command is treated.
#[derive(Args, Debug)]
pub struct RunOptions {
    #[command(flatten)]
    lock: LockOptions,

    /// First signal to the job when the lock is lost or `lock run` is killed
    #[arg(long, value_enum, default_value_t = OnLost::Term, help_heading = "Session")]
    on_lost: OnLost,

    /// Exit with this code instead of 75 if the lock was not acquired
    #[arg(short = 'E', long, value_name = "CODE", help_heading = "Waiting")]
    conflict_exit_code: Option<u8>,

    /// Hold the lock alone; this is the default
    #[arg(short = 'x', long, visible_short_alias = 'e', conflicts_with = "shared")]
    exclusive: bool,

    /// Let processes continue that the command leaves running when it ends
    #[arg(short = 'o', long = "close")]
    leave_processes: bool,

    /// What other clients see in `lock show` and `lock queue` [default: the name of the program]
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,

    /// Output format: text, or JSON with one object per line; -o has the meaning of flock(1) here
    #[arg(id = "form", long = "output", value_enum, value_name = "text|json")]
    #[arg(default_value = "text", hide_possible_values = true, help_heading = "Output")]
    _form: OutputFormat,

    /// Run this command line with $SHELL or /bin/sh, instead of CMD
    #[arg(short = 'c', long = "command", value_name = "LINE", conflicts_with = "command")]
    line: Option<OsString>,

    /// The command and its arguments
    #[arg(trailing_var_arg = true, required_unless_present = "line", value_name = "CMD")]
    command: Vec<OsString>,

    #[command(flatten)]
    common: Common,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnLost {
    /// SIGTERM, then SIGKILL at the end of the ttl
    Term,
    /// SIGKILL immediately
    Kill,
}

impl RunOptions {
    /// Waits for the lock, runs the command, and releases the lock. With `period`, the command runs
    /// only if it has not started in this period yet.
    ///
    /// # Errors
    /// If the cluster does not answer before the command starts, or another session holds the lock.
    pub async fn run(
        &self,
        output: &Output,
        period: Option<&PeriodOptions>,
    ) -> anyhow::Result<ExitCode> {
        // From the start, so that a signal does not leave the control group behind.
        let signals = catch_signals()?;
        let command = self.command_line();
        // A missing program must not use up the period of `lock once`.
        if let Err(error) = program::find(&command[0]) {
            return Ok(ExitCode::from(report_start_error(&command[0], &error)));
        }
        let mut options = self.lock.options()?;
        options.period = period.map(PeriodOptions::period);
        if period.is_some() && (self.lock.shared || options.wait == Wait::Steal) {
            return Err(Fault::usage("lock once does not support -s and --steal").into());
        }
        let control_group = ControlGroup::create("lock-run");
        if let Some(program) = self.program_of_another_user()
            && control_group.is_none()
        {
            output.message(format_args!(
                "warning: {} runs as another user, so it cannot be stopped if the lock is lost: \
                 run `lock run` itself as that user, or in a service of systemd --user",
                program.display()
            ));
        }
        // Arguments can have passwords, which every client, the log and each backup would get.
        let program = command[0].display().to_string();
        let issuer = JobIssuer::from_env();
        let locks = LockClient::new(self.client(issuer.as_ref(), options)?)
            .with_command(self.description.as_ref().unwrap_or(&program));
        let exit = self.run_with(&locks, options, control_group, issuer, signals, output).await;
        // A node would count the connection until its idle timeout.
        locks.client().close().await;
        exit
    }

    /// With the secret, the client has the identity of the job. Only `--steal` needs an admin.
    fn client(
        &self,
        issuer: Option<&JobIssuer>,
        options: AcquireOptions,
    ) -> anyhow::Result<Client> {
        match issuer {
            Some(issuer) if options.wait != Wait::Steal => {
                let mut config = self.common.client_config()?;
                // `--identity` and `--cluster` can name a certificate in a folder.
                if config.credentials.are_stored() {
                    return self.common.client();
                }
                config.credentials = issuer.own_credentials()?;
                Ok(self.common.client_of(config)?)
            }
            _ => self.common.client(),
        }
    }

    async fn run_with(
        &self,
        locks: &LockClient,
        options: AcquireOptions,
        control_group: Option<ControlGroup>,
        issuer: Option<JobIssuer>,
        mut signals: Receiver<Signal>,
        output: &Output,
    ) -> anyhow::Result<ExitCode> {
        check_wait_ends(locks, &self.lock.name, options).await?;
        let guard = match self.acquire(locks, options, &mut signals, output).await? {
            Ok(guard) => guard,
            Err(exit) => return Ok(exit),
        };
        let name = &self.lock.name;
        let token = guard.token();
        let treatment = Treatment {
            kills_at_once: self.on_lost == OnLost::Kill,
            grace: options.times.grace,
            leaves_processes: self.leave_processes,
        };
        // Most jobs never call `lock`, so they also run where no file can be written.
        let credential = issuer.map(JobIssuer::into_file).transpose().unwrap_or_else(|error| {
            output.message(format_args!("warning: the job gets no credential: {error}"));
            None
        });
        let spec = self.job(&guard, control_group, credential.as_ref());
        let end = match Supervision::start(&guard, spec, treatment, output).await {
            Ok(supervision) => supervision.run(&mut signals).await,
            Err(error) => Err(error),
        };
        // The next step can end this process by a signal.
        drop(credential);
        let exit = self.finish(guard, end, options.period, locks, output).await;
        if output.verbose > 0 {
            output.message(format_args!("{name} was held with token {token}"));
        }
        exit
    }

    /// Acquires the lock. Returns an exit code if the command must not run.
    async fn acquire(
        &self,
        locks: &LockClient,
        options: AcquireOptions,
        signals: &mut Receiver<Signal>,
        output: &Output,
    ) -> anyhow::Result<Result<Guard, ExitCode>> {
        let name = self.lock.name.as_str();
        Ok(match wait_for_lock(locks, name, options, signals, output).await {
            WaitEnd::Granted(grant) => {
                let Grant { open, token, sent, .. } = *grant;
                Ok(Guard::keep(open, name, token, sent))
            }
            WaitEnd::Signalled(signal) => Err(ExitCode::from(exit_code(signal))),
            WaitEnd::Failed(AcquireError::Refused(LockServiceError::AlreadyStarted {
                last,
                ..
            })) => {
                report_skip(name, last, output);
                Err(ExitCode::SUCCESS)
            }
            WaitEnd::Failed(error) => Err(self.not_acquired(locks, error, output).await?),
        })
    }

    /// Releases the lock after the job has ended, or has failed to start.
    async fn finish(
        &self,
        guard: Guard,
        end: io::Result<CommandEnd>,
        period: Option<Period>,
        locks: &LockClient,
        output: &Output,
    ) -> anyhow::Result<ExitCode> {
        match end {
            Ok(CommandEnd { loss: None, code, interrupted, was_killed }) => {
                let exit = if period.is_some() && was_killed {
                    // `lock once --retry-killed` starts the command again.
                    close_briefly(locks, guard).await;
                    Ok(ExitCode::from(code))
                } else {
                    self.release(guard, output, code).await
                };
                if interrupted {
                    locks.client().close().await;
                    // A shell script ends only if SIGINT has ended its command.
                    Output::flush();
                    emulate_default_handler(Signal::INT.as_raw()).ok();
                }
                exit
            }
            Ok(CommandEnd { loss: Some(loss), .. }) => {
                // The service may still count the lock as held. Others need not wait then.
                close_briefly(locks, guard).await;
                let name = &self.lock.name;
                output.message(format_args!("lock: {name}: {loss}; the command has ended"));
                Ok(Exit::LockLost.into())
            }
            Err(error) => {
                // With `--retry-killed`, the next call starts the command anyway. The period may
                // then belong to an earlier command that has run, so it must stay.
                if period.is_some_and(|period| !period.repeats_killed)
                    && let Err(refusal) = guard.withdraw_start().await
                {
                    let warning = "warning: the failed start may have used up the period";
                    output.message(format_args!("{warning}: {refusal}"));
                }
                close_briefly(locks, guard).await;
                Ok(ExitCode::from(report_start_error(&self.command_line()[0], &error)))
            }
        }
    }

    async fn not_acquired(
        &self,
        locks: &LockClient,
        error: AcquireError,
        output: &Output,
    ) -> anyhow::Result<ExitCode> {
        let is_conflict = matches!(error, AcquireError::NotAcquired(_) | AcquireError::Late(_));
        let error = not_acquired(locks, &self.lock.name, error).await;
        if is_conflict && let Some(code) = self.conflict_exit_code {
            output.message(error);
            Ok(ExitCode::from(code))
        } else {
            Err(error)
        }
    }

    /// The program and its arguments.
    fn command_line(&self) -> Vec<OsString> {
        match &self.line {
            Some(line) => {
                let shell = env::var_os("SHELL").filter(|shell| !shell.is_empty());
                vec![shell.unwrap_or_else(|| "/bin/sh".into()), "-c".into(), line.clone()]
            }
            None => self.command.clone(),
        }
    }

    /// The program, if its file changes the user, as that of sudo does.
    fn program_of_another_user(&self) -> Option<PathBuf> {
        const SET_USER_ID: u32 = 0o4000;
        let user = geteuid();
        let first_word = match &self.line {
            Some(line) => line.to_str()?.split_whitespace().next()?.into(),
            None => self.command.first()?.clone(),
        };
        let program = program::find(&first_word).ok()?;
        let file = program.metadata().ok()?;
        let changes = file.mode() & SET_USER_ID != 0 && file.uid() != user.as_raw();
        (changes && !user.is_root()).then_some(program)
    }

    /// The command with its environment.
    fn job(
        &self,
        guard: &Guard,
        control_group: Option<ControlGroup>,
        credential: Option<&CredentialFile>,
    ) -> JobSpec {
        let held = Variables::ENVIRONMENT.text(HELD).unwrap_or_default();
        let held = format!("{held} {}/{}", guard.session(), self.lock.name);
        let mut variables = vec![
            (HELD, held.trim_start().into()),
            ("PAXOS_LOCK_NAME", self.lock.name.clone().into()),
            ("PAXOS_LOCK_TOKEN", guard.token().to_string().into()),
            ("PAXOS_LOCK_SESSION", guard.session().to_string().into()),
        ];
        variables.extend(credential.map(|file| ("PAXOS_CREDENTIAL_FILE", file.path().into())));
        JobSpec {
            supervisor_name: "lock",
            line: self.command_line(),
            variables,
            hidden_variables: &ClusterSecret::VARIABLES,
            control_group,
        }
    }

    async fn release(&self, guard: Guard, output: &Output, code: u8) -> anyhow::Result<ExitCode> {
        match guard.release().await {
            Ok(()) => {}
            Err(AcquireError::Refused(error)) => {
                output.message(format_args!("the lock was lost before it was released: {error}"));
                return Ok(Exit::LockLost.into());
            }
            Err(error) => {
                let message = "the lock was not released; it becomes free when its session expires";
                output.message(format_args!("{message}: {error}"));
            }
        }
        Ok(ExitCode::from(code))
    }
}

/// Closes the session of a lock after the command has stopped. If the service does not answer, the
/// lock becomes free when its session expires.
async fn close_briefly(locks: &LockClient, guard: Guard) {
    timeout(release_timeout(locks), guard.close()).await.ok();
}

/// A cancelled call has used up its session, so the release may need two commands.
fn release_timeout(locks: &LockClient) -> Duration {
    RELEASE_TIMEOUT.max(6 * locks.client().round_trip())
}

/// Prints why a program was not started. Returns the exit code that a shell has then.
fn report_start_error(name: &OsStr, error: &io::Error) -> u8 {
    let lacks_loader = error.kind() == io::ErrorKind::NotFound && program::find(name).is_ok();
    let cause = if lacks_loader { "a loader or an interpreter is missing: " } else { "" };
    let text = format!("lock: {} cannot be started: {cause}{error}", name.display());
    // Like the message of a shell, this one ignores `--quiet`.
    Output::default().message(text);
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
}
