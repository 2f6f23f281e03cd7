//! Clients that compete for one lock, and a record of what they observe.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_actors::Client;
use paxos_actors::client::ClientConfig;
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use lock::{AcquireError, AcquireOptions, LockClient, Token};

use crate::commands::shared::fault;

/// How long each client holds the lock.
const WORK: Duration = Duration::from_millis(5);
/// Pause before the next attempt after a failure.
const PAUSE: Duration = Duration::from_millis(50);

/// Running clients. Dropping this value aborts them.
pub struct LockClients {
    observed: Arc<Mutex<Observed>>,
    clients: JoinSet<anyhow::Result<()>>,
}

/// What all clients observe together.
#[derive(Default)]
struct Observed {
    /// The number of clients that hold the lock.
    holders: u64,
    /// The highest token so far.
    last: Token,
    counts: GrantCounts,
    /// Whether the clients should stop.
    is_stopping: bool,
}

/// Counts over all clients, printed as the last line of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct GrantCounts {
    /// How often the lock was granted.
    pub grants: u64,
    /// How often the lock was granted while another client held it.
    pub overlaps: u64,
    /// Whether the token of each grant was higher than the tokens before.
    pub tokens_rising: bool,
    /// How often a client lost the lock while it held it.
    pub lost: u64,
}

impl LockClients {
    /// Starts `count` clients. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If a client cannot be created.
    pub fn start(
        count: usize,
        config: &ClientConfig,
        name: &'static str,
        options: AcquireOptions,
    ) -> anyhow::Result<LockClients> {
        let observed = Arc::default();
        let mut clients = JoinSet::new();
        for _ in 0..count {
            let locks = LockClient::new(Client::new(config.clone())?);
            clients.spawn(compete(locks, name, options, Arc::clone(&observed)));
        }
        Ok(LockClients { observed, clients })
    }

    /// Number of grants so far.
    pub fn grants(&self) -> u64 {
        self.observed.lock().counts.grants
    }

    /// Waits until all clients have finished, and returns the counts.
    ///
    /// # Errors
    /// The first permanent error of a client.
    pub async fn stop(mut self) -> anyhow::Result<GrantCounts> {
        self.observed.lock().is_stopping = true;
        while let Some(done) = self.clients.join_next().await {
            done??;
        }
        Ok(self.observed.lock().counts)
    }
}

impl Observed {
    fn record_grant(&mut self, token: Token) {
        self.counts.grants += 1;
        self.counts.overlaps += u64::from(self.holders > 0);
        self.counts.tokens_rising &= token > self.last;
        self.last = self.last.max(token);
        self.holders += 1;
    }

    fn record_end(&mut self, lost: bool) {
        self.holders -= 1;
        self.counts.lost += u64::from(lost);
    }
}

impl GrantCounts {
    /// Whether the lock violated a guarantee.
    pub fn is_violation(&self) -> bool {
        self.overlaps > 0 || !self.tokens_rising || self.lost > 0
    }
}

impl Default for GrantCounts {
    fn default() -> Self {
        GrantCounts { grants: 0, overlaps: 0, tokens_rising: true, lost: 0 }
    }
}

impl fmt::Display for GrantCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let GrantCounts { grants, overlaps, tokens_rising, lost } = self;
        let tokens = if *tokens_rising { "rising" } else { "NOT RISING" };
        write!(f, "grants {grants}, overlaps {overlaps}, tokens {tokens}, lost {lost}")
    }
}

async fn compete(
    locks: LockClient,
    name: &'static str,
    options: AcquireOptions,
    observed: Arc<Mutex<Observed>>,
) -> anyhow::Result<()> {
    while !observed.lock().is_stopping {
        let guard = match locks.acquire(name, options).await {
            Ok(guard) => guard,
            Err(AcquireError::Client(error)) if error.may_be_temporary() => {
                sleep(PAUSE).await;
                continue;
            }
            Err(AcquireError::NotAcquired(_) | AcquireError::Late(_)) => continue,
            Err(error) => return Err(fault(error)),
        };
        observed.lock().record_grant(guard.token());
        let lost = tokio::select! {
            _ = guard.lost() => true,
            () = sleep(WORK) => false,
        };
        // Recorded before the release, because another client may hold the lock right after it.
        observed.lock().record_end(lost);
        // If the release fails, the lock becomes free when the session expires.
        guard.release().await.ok();
    }
    locks.client().close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_grants_and_falling_tokens_are_counted() {
        let mut observed = Observed::default();
        observed.record_grant(Token(1));
        observed.record_end(false);
        observed.record_grant(Token(3));
        observed.record_grant(Token(2));
        observed.record_end(true);
        let expected = GrantCounts { grants: 3, overlaps: 1, tokens_rising: false, lost: 1 };
        assert_eq!(observed.counts, expected);
    }

    #[test]
    fn the_result_reports_each_violation() {
        let good = GrantCounts { grants: 100, ..GrantCounts::default() };
        assert_eq!(good.to_string(), "grants 100, overlaps 0, tokens rising, lost 0");
        assert!(!good.is_violation());
        for bad in [
            GrantCounts { overlaps: 1, ..good },
            GrantCounts { tokens_rising: false, ..good },
            GrantCounts { lost: 1, ..good },
        ] {
            assert!(bad.is_violation());
        }
    }
}
