//! `renew` and `release`: renew a session for a script, or close it.

use std::collections::BTreeMap;

use clap::Args;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;

use lock::LockSession;

use crate::commands::shared::{fault, parse_name, with_locks};

/// The examples of `renew`.
pub const RENEW_EXAMPLES: &str = "\
Examples:
  lock renew --session 7
  lock renew --session 7 -o json
  while lock renew --session $session; do sleep 3; done";

/// The examples of `release`.
pub const RELEASE_EXAMPLES: &str = "\
Examples:
  lock release --session 7
  lock release --session $session --cluster my-cluster/cluster.toml
  lock release nightly --identity my-cluster/admin     (also if other clients hold it)";

/// The lock or the session that `release` ends.
#[derive(Args, Debug)]
pub struct ReleaseOptions {
    /// Release this lock: close the sessions that hold it
    #[arg(value_parser = parse_name, required_unless_present = "session")]
    name: Option<String>,

    /// The session number that `lock acquire` printed
    #[arg(long, value_name = "S", conflicts_with = "name")]
    session: Option<LockSession>,

    #[command(flatten)]
    common: Common,
}

impl ReleaseOptions {
    /// Closes the session, which releases its locks.
    ///
    /// # Errors
    /// If the cluster does not answer, the lock is free, the session has expired, or it belongs to
    /// another client and this one is not an admin.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let name = self.name.as_deref().unwrap_or_default();
        with_locks(&self.common, async |locks| {
            let released = match self.session {
                Some(session) => locks.close(session).await,
                None => locks.revoke(name).await,
            };
            released.map_err(fault)
        })?;
        match self.session {
            Some(session) => print(output, session, "released"),
            None => {
                let body = BTreeMap::from([("name", name)]);
                output.result(format_args!("{name} released"), &body)?;
                Ok(Exit::Done)
            }
        }
    }
}

/// The session that `renew` changes.
#[derive(Args, Debug)]
pub struct SessionOptions {
    /// The session number that `lock acquire` printed
    #[arg(long, value_name = "S")]
    session: LockSession,

    #[command(flatten)]
    common: Common,
}

impl SessionOptions {
    /// Renews the session.
    ///
    /// # Errors
    /// If the cluster does not answer, the session has expired, or it belongs to another client.
    pub fn renew(&self, output: &Output) -> anyhow::Result<Exit> {
        with_locks(&self.common, async |locks| locks.renew(self.session).await.map_err(fault))?;
        print(output, self.session, "renewed")
    }
}

fn print(output: &Output, session: LockSession, done: &str) -> anyhow::Result<Exit> {
    let body = BTreeMap::from([("session", session)]);
    output.result(format_args!("session {session} {done}"), &body)?;
    Ok(Exit::Done)
}
