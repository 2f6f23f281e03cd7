//! Functions that several commands share: lock names, clients, and exit codes of errors.

use std::convert::Infallible;
use std::future::pending;
use std::io::{IsTerminal, stderr};
use std::time::Duration;

use jiff::Timestamp;
use paxos_actors::client::{ReadLevel, Variables};
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;
use paxos_app::output::Output;
use tokio::time::{sleep, timeout};

use lock::machine::locks::is_name;
use lock::machine::{HolderView, LockView};
use lock::{
    AcquireError, AcquireOptions, LockClient, LockMode, LockServiceError, LockSession, Wait,
};

/// The variable with the locks under which a command runs, separated by spaces: the session, a
/// slash and the name.
pub const HELD: &str = "PAXOS_LOCKS_HELD";

/// After this time, a user at a terminal sees the holder of the lock.
const HOLDER_MESSAGE_DELAY: Duration = Duration::from_secs(1);

/// Time limit for reading the holder, or four round trips if that is longer.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a free lock is not granted.
pub const RESTORE_WAIT: &str = "the service grants no lock for up to 60 s after a restore";

/// Parses the name of a lock.
///
/// # Errors
/// A description of valid names.
pub fn parse_name(text: &str) -> Result<String, String> {
    if is_name(text) { Ok(text.to_owned()) } else { Err(LockServiceError::BadName.to_string()) }
}

/// Runs a command with a client of the lock service, and then closes the client.
///
/// # Errors
/// The errors of [`Common::with_client`].
pub fn with_locks<T>(
    common: &Common,
    command: impl AsyncFnOnce(&LockClient) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    common.with_client(async |client| command(&LockClient::new(client.clone())).await)
}

/// Fails if the wait for a lock would never end, because this process runs under that lock.
pub async fn check_wait_ends(
    locks: &LockClient,
    name: &str,
    options: AcquireOptions,
) -> anyhow::Result<()> {
    let held = Variables::ENVIRONMENT.text(HELD).unwrap_or_default();
    let sessions = held.split(' ').filter_map(|entry| entry.strip_suffix(name)?.strip_suffix('/'));
    let sessions: Vec<LockSession> = sessions.filter_map(|session| session.parse().ok()).collect();
    if matches!(options.wait, Wait::No | Wait::For(_)) || sessions.is_empty() {
        return Ok(());
    }
    let lock = locks.show(name, ReadLevel::Linearizable).await?.answer;
    let is_shared = (options.mode, lock.mode) == (LockMode::Shared, Some(LockMode::Shared));
    if is_shared && lock.waiting == 0 {
        return Ok(());
    }
    if lock.holders.iter().any(|holder| sessions.contains(&holder.session)) {
        let text = "this process runs under the lock already, and would wait for itself";
        return Err(Fault::usage(format!("{name}: {text}: use another lock, or -n")).into());
    }
    Ok(())
}

/// Shows the holder of the lock to a user at a terminal, unless the lock is acquired soon.
pub async fn show_holder_later(locks: &LockClient, name: &str, output: &Output) -> Infallible {
    if stderr().is_terminal() {
        loop {
            sleep(HOLDER_MESSAGE_DELAY).await;
            if let Some(holder) = describe_holder(locks, name).await {
                output.message(format_args!("waiting: {holder}"));
                break;
            }
        }
    }
    pending().await
}

/// Describes the first holder of a lock, or why a free one has a queue. `None` if neither applies,
/// or if the cluster does not answer soon.
pub async fn describe_holder(locks: &LockClient, name: &str) -> Option<String> {
    let limit = HOLDER_TIMEOUT.max(4 * locks.client().round_trip());
    let shown = timeout(limit, locks.show(name, ReadLevel::Lease)).await;
    let LockView { holders, holding, waiting, .. } = shown.ok()?.ok()?.answer;
    if holding == 0 && waiting > 0 {
        return Some(format!("{name} is free, but {RESTORE_WAIT}"));
    }
    let HolderView { identity, client, held_ms, .. } = holders.first()?;
    let others = others(holding - 1);
    Some(format!("{name} is held by {identity}{others} for {}: {client}", seconds(*held_ms)))
}

/// The end of a sentence about the first holders of a lock.
pub fn others(count: u64) -> String {
    match count {
        0 => String::new(),
        1 => " and 1 other".to_owned(),
        _ => format!(" and {count} others"),
    }
}

/// Adds the exit code to an error of [`LockClient::acquire_in`], and the holder of the lock.
pub async fn not_acquired(locks: &LockClient, name: &str, error: AcquireError) -> anyhow::Error {
    let holder = match error {
        AcquireError::NotAcquired(_) => describe_holder(locks, name).await,
        _ => return fault(error),
    };
    let why =
        holder.unwrap_or_else(|| format!("another session has held {name}, or {RESTORE_WAIT}"));
    Fault::new(Exit::TryAgain, format!("not acquired: {why}")).into()
}

/// Adds the exit code to an error.
pub fn fault(error: AcquireError) -> anyhow::Error {
    let message = error.to_string();
    match error {
        AcquireError::Client(error) => error.into(),
        AcquireError::NotAcquired(_) | AcquireError::Late(_) => {
            Fault::new(Exit::TryAgain, message).into()
        }
        AcquireError::Unanswered(_) => Fault::new(Exit::NoQuorum, message).into(),
        AcquireError::Refused(error) => Fault::new(exit_of(&error), message).into(),
    }
}

/// Formats milliseconds in tenths of a second. Replicated time between two batches is not more
/// accurate.
pub fn seconds(millis: u64) -> String {
    format!("{:.1}s", millis as f64 / 1000.0)
}

fn exit_of(error: &LockServiceError) -> Exit {
    match error {
        LockServiceError::SessionExpired { .. }
        | LockServiceError::NotHolder { .. }
        | LockServiceError::Free { .. }
        | LockServiceError::AlreadyStarted { .. } => Exit::CheckFailed,
        LockServiceError::NotYours { .. } | LockServiceError::HeldByOther { .. } => {
            Exit::Certificate
        }
        LockServiceError::TooManySessions
        | LockServiceError::TooManyLocks
        | LockServiceError::TooManyStarts
        | LockServiceError::QueueFull => Exit::TryAgain,
        _ => Exit::Usage,
    }
}

/// A time in milliseconds since 1970 as in RFC 3339.
pub fn rfc3339(millis: u64) -> String {
    let time = Timestamp::from_millisecond(millis.try_into().unwrap_or(i64::MAX));
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_code_tells_a_held_lock_from_an_unreachable_cluster() {
        let exit = |error| Exit::of(&fault(error));
        assert_eq!(exit(AcquireError::NotAcquired("x".into())), Exit::TryAgain);
        assert_eq!(exit(AcquireError::Late("x".into())), Exit::TryAgain);
        assert_eq!(exit(AcquireError::Unanswered("x".into())), Exit::NoQuorum);
    }
}
