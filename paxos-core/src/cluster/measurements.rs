//! What a driver has measured on the links to its peers. The roles derive their timers from it.
//!
//! Invariant: safety never depends on a measurement. Wrong values can only delay or hasten a
//! repetition, a suspicion or a campaign. Each option of a role is the floor of its timer, and
//! without measurements it is the timer.
//!
//! For example, with round trips of 140 ms and a mean deviation of 5 ms, the timeout of a link is
//! 140 + 4 × 5 = 160 ms. The default options then give these timers:
//!
//! | timer | in one rack | on such links |
//! |---|---|---|
//! | a follower suspects a silent leader | 250 ms | 50 + 3 × 160 = 530 ms |
//! | a leader without a quorum resigns | 250 ms | 250 + 3 × 140 = 670 ms |
//! | the next candidate campaigns later | 100 ms | 2 × 140 = 280 ms |
//! | a proposer repeats `Accept` | 100 ms | 2 × 160 = 320 ms |

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::cluster::quorums::Quorums;

/// A campaign allows for this many writes to a log. A promise waits for the write in progress and
/// for its own one. The third is a margin, because their durations vary.
pub(crate) const PROMISE_WRITES: u32 = 3;

/// The links of one node, by peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Measurements(BTreeMap<NodeId, LinkMeasurement>);

/// The link to one peer. While it is down, its round trips and its window are zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct LinkMeasurement {
    /// The smoothed round trip, including the time in queues.
    pub round_trip: Duration,
    /// The mean deviation of single round trips from `round_trip`.
    pub variation: Duration,
    /// The shortest recent round trip: that of the path with empty queues.
    pub base: Duration,
    /// The number of bytes that the link may send in one round trip.
    pub window_bytes: u64,
    /// The share of recent packets that were lost, in parts per million.
    pub loss_ppm: u32,
    /// For how long the peer has acknowledged nothing.
    pub silence: Duration,
    /// Whether bytes of values have arrived from the peer since the last measurement.
    pub receives_values: bool,
    /// The same for bytes of a snapshot.
    pub receives_snapshot: bool,
    /// Whether bytes between the two gateways have arrived at either end since then.
    pub carries_relays: bool,
    /// The age of the oldest relayed request that has not reached the peer yet.
    pub relay_lag: Duration,
    /// Always false. Protocol 16 has this field in the status of a node.
    has_old_peer: bool,
}

impl LinkMeasurement {
    /// The upper limit of [`Self::timeout`]. A paused peer reports round trips of any length.
    pub const TIMEOUT_MAX: Duration = Duration::from_secs(2);

    /// From this `base` on, the network dominates the time of a command.
    pub const FAR: Duration = Duration::from_millis(4);

    /// A link with a constant round trip.
    pub fn of_round_trip(round_trip: Duration) -> Self {
        LinkMeasurement { round_trip, base: round_trip, ..Self::default() }
    }

    /// The time within which an answer arrives if no packet is lost (RFC 6298, section 2).
    pub fn timeout(&self) -> Duration {
        self.round_trip.saturating_add(self.variation.saturating_mul(4)).min(Self::TIMEOUT_MAX)
    }

    /// `base`, within the same limit.
    pub fn distance(&self) -> Duration {
        self.base.min(Self::TIMEOUT_MAX)
    }

    /// Whether the peer is so far away that it pays to send more at once.
    pub fn is_far(&self) -> bool {
        self.base >= Self::FAR
    }

    /// The longest time between two heartbeats of a working peer. After a loss, congestion control
    /// can hold back its packets for several round trips.
    pub fn heartbeat_gap(&self, interval: Duration) -> Duration {
        interval.saturating_add(3 * self.timeout())
    }
}

impl Measurements {
    /// A driver that measures reports at this interval.
    pub const INTERVAL: Duration = Duration::from_millis(50);

    /// The link to a peer. All its values are zero if it was not measured.
    pub fn link(&self, peer: NodeId) -> LinkMeasurement {
        self.0.get(&peer).copied().unwrap_or_default()
    }

    /// All measured links.
    pub fn links(&self) -> &BTreeMap<NodeId, LinkMeasurement> {
        &self.0
    }

    /// The link with the longest timeout among those to `nodes`.
    pub fn slowest(&self, nodes: impl IntoIterator<Item = NodeId>) -> LinkMeasurement {
        let links = nodes.into_iter().map(|node| self.link(node));
        links.max_by_key(LinkMeasurement::timeout).unwrap_or_default()
    }

    /// The link that completes the nearest phase 2 quorum of node `me`; `None` if too few links
    /// are up.
    pub fn to_quorum(&self, me: NodeId, quorums: &Quorums) -> Option<LinkMeasurement> {
        let is_up = |node: &NodeId| *node == me || !self.link(*node).round_trip.is_zero();
        let mut nearest: Vec<_> = quorums.acceptors().filter(is_up).collect();
        nearest.sort_by_key(|node| self.link(*node).base);
        let last = (0..nearest.len()).find(|last| quorums.is_phase2(&nearest[..=*last]))?;
        Some(self.link(nearest[last]))
    }
}

impl FromIterator<(NodeId, LinkMeasurement)> for Measurements {
    fn from_iter<I: IntoIterator<Item = (NodeId, LinkMeasurement)>>(links: I) -> Self {
        Measurements(links.into_iter().collect())
    }
}
