//! Failure detectors: judge from the arrival of heartbeats which peers have failed. The election
//! policy decides what follows from a suspicion.
//!
//! Invariant: the same input gives the same result on every machine. Deadlines are stored and
//! computed in whole microseconds. Floating-point code uses only addition, subtraction,
//! multiplication and division, which give the same bits on every machine. Library functions such
//! as logarithms do not, so [`normal`] computes them from these four operations. Checked by the
//! test `the_detectors_call_no_library_function_for_floats`.

pub mod chen;
pub(super) mod custom;
pub mod external;
pub mod fixed;
pub mod normal;
pub mod phi;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::base::ids::{NodeId, Time};

/// A failure detector of one node for all its peers.
/// [`Election::with_detector`](crate::Election::with_detector) takes one of your own.
pub trait Detector {
    /// A heartbeat has arrived that is newer than all earlier ones. `sequence` counts the
    /// heartbeats since the peer started, so a gap shows how many were lost. `sent` is the time of
    /// the peer's clock.
    fn heartbeat(&mut self, peer: NodeId, sequence: u64, sent: Time, now: Time);

    /// The level of suspicion on the detector's own scale, for status reports. A peer without any
    /// heartbeat has level 0, although [`Detector::suspects`] returns `true` for it. Exception:
    /// the external detector returns 1 for a peer that is reported as failed.
    fn suspicion(&self, peer: NodeId, now: Time) -> f64;

    /// When the peer becomes suspected if no further heartbeat arrives. `None`: time alone does not
    /// change the result. The time is exact, not rounded to a polling interval. From then on,
    /// [`Detector::suspects`] must return `true`.
    fn deadline(&self, peer: NodeId) -> Option<Time>;

    /// Whether the peer is suspected. A peer without any heartbeat is suspected.
    fn suspects(&self, peer: NodeId, now: Time) -> bool {
        self.deadline(peer).is_none_or(|deadline| deadline <= now)
    }

    /// The reason for a suspicion, as text.
    fn evidence(&self, peer: NodeId, now: Time) -> String;

    /// This node itself was stopped for the time `late`. That time does not count against any peer.
    fn discount_pause(&mut self, late: Duration, now: Time);

    /// Removes all peers except these.
    fn retain(&mut self, peers: &BTreeSet<NodeId>);
}
