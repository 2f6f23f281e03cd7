//! The wait of `run`, `once` and `acquire` for their lock. However it ends without the lock, its
//! session leaves the queue.

use std::future::pending;
use std::time::Duration;

use lock::client::{Grant, LockWaiter, OpenSession};
use lock::{AcquireError, AcquireOptions, LockClient, LockServiceError};
use lock_job::terminal;
use paxos_app::output::Output;
use rustix::process::Signal;
use tokio::sync::mpsc::Receiver;
use tokio::time::timeout;

use crate::commands::shared::show_holder_later;

/// Time limit for closing a session, or six round trips if that is longer: a cancelled call has
/// used up its session in the cluster, so closing may need two commands.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The time limit instead of [`CLOSE_TIMEOUT`] if the cluster has just failed to answer.
const SILENT_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// How a wait has ended.
pub enum WaitEnd {
    /// A session holds the lock.
    Granted(Box<Grant>),
    /// The lock was not acquired.
    Failed(AcquireError),
    /// This signal has ended the wait.
    Signalled(Signal),
}

/// Waits until the lock is granted, the wait is over, or a signal ends it.
pub async fn wait_for_lock(
    locks: &LockClient,
    name: &str,
    options: AcquireOptions,
    signals: &mut Receiver<Signal>,
    output: &Output,
) -> WaitEnd {
    let mut waiter = LockWaiter::new(locks, name, options);
    let end = tokio::select! {
        granted = waiter.granted() => match granted {
            Ok(grant) => WaitEnd::Granted(Box::new(grant)),
            Err(error) => WaitEnd::Failed(error),
        },
        signal = ending_signal(signals) => WaitEnd::Signalled(signal),
        never = show_holder_later(locks, name, output) => match never {},
    };
    if let Some(open) = waiter.into_session() {
        if let WaitEnd::Failed(AcquireError::Client(_) | AcquireError::Unanswered(_)) = end {
            close_within(SILENT_CLOSE_TIMEOUT, locks, open, output).await;
        } else {
            abandon(locks, open, output).await;
        }
    }
    end
}

/// Closes a session that no process will use. It would otherwise block the lock for its ttl.
pub async fn abandon(locks: &LockClient, open: OpenSession, output: &Output) {
    close_within(CLOSE_TIMEOUT, locks, open, output).await;
}

async fn close_within(limit: Duration, locks: &LockClient, open: OpenSession, output: &Output) {
    let session = open.session();
    match timeout(limit.max(6 * locks.client().round_trip()), open.close()).await {
        Ok(Ok(()) | Err(AcquireError::Refused(LockServiceError::SessionExpired { .. }))) => {}
        _ => output.message(format_args!(
            "warning: session {session} may block the lock until it expires: to end it earlier, \
             run `lock release --session {session}`"
        )),
    }
}

/// The next signal that ends the wait for the lock. Signals that stop a job suspend this process.
async fn ending_signal(signals: &mut Receiver<Signal>) -> Signal {
    loop {
        match signals.recv().await {
            Some(Signal::TSTP | Signal::TTIN | Signal::TTOU) => terminal::suspend(),
            Some(signal) => return signal,
            None => pending().await,
        }
    }
}
