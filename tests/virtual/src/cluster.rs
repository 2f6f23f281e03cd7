//! A counter cluster with all checkers.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use paxos_machines::{Trace, VirtualCluster};
use tokio::time::Instant;

use crate::checkers::RunCheckers;
use crate::plan::Setup;

/// A new cluster must have a leader within this time.
const FIRST_LEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// A [`VirtualCluster`] that [`RunCheckers`] monitor.
pub struct Cluster {
    machines: VirtualCluster,
    checkers: Arc<Mutex<RunCheckers>>,
}

impl Cluster {
    /// Creates a cluster of `count` voters. No node is running yet. A sync takes up to `sync`.
    ///
    /// # Errors
    /// If `count` is 0, or greater than the number of certificates.
    pub fn new(count: u64, seed: u64, sync: Duration, trace: Trace) -> Result<Self, String> {
        Self::of(&Setup::of_voters(count, sync)?, seed, trace)
    }

    /// Creates a cluster. No node is running yet.
    ///
    /// # Errors
    /// If there is no acceptor, or if there are more nodes than certificates.
    pub fn of(setup: &Setup, seed: u64, trace: Trace) -> Result<Self, String> {
        let spec = setup.spec()?;
        let genesis = spec.genesis.clone();
        let checkers = |clocks| RunCheckers::new(genesis, clocks, setup);
        let (machines, checkers) = VirtualCluster::new(spec, seed, trace, checkers)?;
        Ok(Cluster { machines, checkers })
    }

    /// The checkers.
    pub fn checkers(&self) -> MutexGuard<'_, RunCheckers> {
        self.checkers.lock()
    }

    /// Runs a new cluster until it has a leader without a rival, and its longest links are up. Then
    /// forbids elections: see [`RunCheckers::forbid_elections`].
    ///
    /// # Errors
    /// The first violated guarantee, or if no leader is elected.
    pub async fn settle(&mut self, round_trip: Duration) -> Result<(), String> {
        let since = Instant::now();
        while self.checkers().leader().is_none() {
            if since.elapsed() > FIRST_LEADER_TIMEOUT {
                return Err(format!("no leader within {FIRST_LEADER_TIMEOUT:?} of the start"));
            }
            self.run_until(Instant::now() + Duration::from_millis(50)).await?;
        }
        // A rival from the first election can still outvote the leader.
        while since.elapsed() < FIRST_LEADER_TIMEOUT {
            let before = self.checkers().rival_prepares();
            self.run_until(Instant::now() + Duration::from_secs(1) + 6 * round_trip).await?;
            if self.checkers().rival_prepares() == before {
                self.checkers().forbid_elections();
                return Ok(());
            }
        }
        Err(format!("the first election is not over within {FIRST_LEADER_TIMEOUT:?}"))
    }
}

impl Deref for Cluster {
    type Target = VirtualCluster;

    fn deref(&self) -> &VirtualCluster {
        &self.machines
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut VirtualCluster {
        &mut self.machines
    }
}
