//! The part of a plan that concerns measurements, the length of leases and priorities.
//!
//! `simulate` adds these conditions to half of the runs from framework version 2 on. Tests get them
//! from `Plan::with_adaptation`. They have a random stream of their own, so they change no other
//! run.

use std::time::Duration;

use derive_more::AddAssign;
use paxos_core::{FrameworkVersion, NodeId, Random};
use serde::{Deserialize, Serialize};

/// The longest round trip of a simulated link.
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(600);

/// What the nodes of a run have to adapt to. By default there is nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Adaptation {
    /// The seed of all these choices. They have a random stream of their own.
    pub seed: u64,
    /// The average time between two changes of the lease by an operator.
    pub lease_interval: Option<Duration>,
    /// Whether nodes have priorities.
    pub has_priorities: bool,
    /// If set, each link has its own round trip up to this one, jitter, bursts of loss and a rate.
    pub round_trip_max: Option<Duration>,
    /// Whether measurements are arbitrary at times during the fault period.
    pub has_wrong_measurements: bool,
}

impl Adaptation {
    /// Draws the choices for a cluster that begins with this version, and may switch to the latest.
    /// Version 1 has none of them.
    pub(super) fn draw(seed: u64, framework: FrameworkVersion, switches: bool) -> Self {
        let is_first = framework == FrameworkVersion::V1;
        // These runs take longer, so half of the seeds have none of the choices.
        if (is_first && !switches) || seed.is_multiple_of(2) {
            return Adaptation { seed, ..Self::default() };
        }
        let mut random = Random::new(!seed);
        let interval = Duration::from_millis(500 + random.below(8000));
        let round_trip = ROUND_TRIP_MAX / [1, 1, 2, 4, 8, 60][random.below(6) as usize];
        Adaptation {
            seed,
            lease_interval: (random.below(4) == 0).then_some(interval),
            has_priorities: random.below(4) == 0,
            // Excluded: far links while a node has version 1. Its fixed timers make no progress on
            // them.
            round_trip_max: (random.below(7) == 0 && !is_first).then_some(round_trip),
            has_wrong_measurements: random.below(10) == 0,
        }
    }

    /// Whether the roles receive measurements.
    pub(super) fn measures(&self) -> bool {
        self.round_trip_max.is_some() || self.has_wrong_measurements
    }

    /// The priority of a node, from 0 to 2.
    pub(super) fn priority(&self, node: NodeId) -> u8 {
        if self.has_priorities { Random::new(self.seed ^ node.0).below(3) as u8 } else { 0 }
    }
}

/// How often the nodes had to adapt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, AddAssign)]
pub struct AdaptationCounts {
    /// Chosen changes of the lease by an operator.
    pub operator_leases: u64,
    /// Chosen changes of the lease by the tuner.
    pub tuned_leases: u64,
    /// Lengths that acceptors have stored.
    pub stored_lengths: u64,
    /// Lengths that did not reach the disk, because the process ended.
    pub lost_lengths: u64,
    /// Lengths that reached the disk, but the process ended before `LeaseStored`.
    pub unreported_lengths: u64,
    /// Leadership transfers to a node with a higher priority.
    pub preferred_transfers: u64,
    /// True measurements that nodes passed to their roles.
    pub true_measurements: u64,
    /// Arbitrary ones.
    pub wrong_measurements: u64,
    /// Messages that were lost in bursts.
    pub burst_losses: u64,
    /// Messages that met a full queue.
    pub queue_losses: u64,
}
