//! `acquire`: acquires a lock for a script, which renews and releases it.

use clap::Args;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use paxos_app::signals::Signals;
use serde::Serialize;

use lock::{LockSession, Token};

use crate::commands::acquire_options::LockOptions;
use crate::commands::shared::{
    check_wait_ends, fault, not_acquired, show_holder_later, with_locks,
};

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
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let name = self.lock.name.as_str();
        let options = self.lock.options()?;
        with_locks(&self.common, async |locks| {
            check_wait_ends(locks, name, options).await?;
            let mut signals = Signals::catch()?;
            let open = locks.open(options.times).await.map_err(fault)?;
            let granted = tokio::select! {
                granted = locks.acquire_in(&open, name, options) => granted,
                exit = signals.next() => {
                    open.close().await.ok();
                    return Ok(exit);
                }
                never = show_holder_later(locks, name, output) => match never {},
            };
            match granted {
                Ok((token, _)) => {
                    let session = open.detach();
                    let acquired = Acquired { name, token, session };
                    output.result(format_args!("{token} {session}"), &acquired)?;
                    Ok(Exit::Done)
                }
                Err(error) => {
                    open.close().await.ok();
                    Err(not_acquired(locks, name, error).await)
                }
            }
        })
    }
}
