//! `acquire`: acquires a lock for a script, which renews and releases it.

use std::process::ExitCode;

use clap::Args;
use paxos_app::exit::Signals;
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::Serialize;

use lock::client::Grant;
use lock::{LockSession, Token};

use crate::commands::acquire_options::LockOptions;
use crate::commands::job_signals::{catch_signals, exit_code};
use crate::commands::shared::{check_wait_ends, not_acquired, with_locks};
use crate::commands::waiting::{WaitEnd, abandon, wait_for_lock};

const EXAMPLES: &str = "\
Examples:
  lock acquire nightly                        (prints TOKEN SESSION)
  lock acquire nightly -w 30 --ttl 1m
  read token session < <(lock acquire nightly -n)";

/// Acquire a lock and print its token and session
///
/// The session is not renewed automatically. The lock is lost at the end of the ttl unless the
/// script calls `lock renew` in time. `lock run` renews the session by itself.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct AcquireLock {
    #[command(flatten)]
    lock: LockOptions,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Acquired<'a> {
    name: &'a str,
    token: Token,
    session: LockSession,
}

impl AcquireLock {
    /// Acquires the lock, and prints the token and the session.
    ///
    /// # Errors
    /// If the cluster does not answer, or another session holds the lock.
    pub fn run(&self, output: &Output) -> anyhow::Result<ExitCode> {
        let name = self.lock.name.as_str();
        let options = self.lock.options()?;
        with_locks(&self.common, async |locks| {
            check_wait_ends(locks, name, options).await?;
            // A script starts `lock acquire &` with SIGINT ignored. This handler undoes that, or
            // the waiter would outlive its script and block the lock.
            drop(Signals::catch()?);
            let mut signals = catch_signals()?;
            let Grant { open, token, .. } =
                match wait_for_lock(locks, name, options, &mut signals, output).await {
                    WaitEnd::Granted(grant) => *grant,
                    WaitEnd::Signalled(signal) => return Ok(ExitCode::from(exit_code(signal))),
                    WaitEnd::Failed(error) => return Err(not_acquired(locks, name, error).await),
                };
            let session = open.session();
            let acquired = Acquired { name, token, session };
            if let Err(error) = output.result(format_args!("{token} {session}"), &acquired) {
                abandon(locks, open, output).await;
                return Err(error.into());
            }
            open.detach();
            Ok(ExitCode::SUCCESS)
        })
    }
}
