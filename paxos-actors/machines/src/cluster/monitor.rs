//! What checks a cluster while it runs.

use paxos_actors::driver::NodeStep;
use paxos_core::internal::Recovered;
use paxos_core::{Ballot, NodeId, Time};

/// Receives the steps of all nodes of a cluster, and looks for violations.
pub trait Monitor: Send {
    /// A node starts and recovers this state.
    fn node_started(&mut self, node: NodeId, recovered: &Recovered) {
        let _ = (node, recovered);
    }

    /// A node has stopped.
    fn node_stopped(&mut self, node: NodeId) {
        let _ = node;
    }

    /// A node has taken a step. `now` counts from the start of the run.
    fn observe(&mut self, now: Time, node: NodeId, step: &NodeStep<'_>);

    /// The highest ballot that led.
    fn leader(&self) -> Option<Ballot>;

    /// The number of membership changes, if the monitor counts them.
    fn membership_changes(&self) -> usize {
        0
    }

    /// The first violation, if there is one. It ends the run.
    fn violation(&self) -> Option<&str>;
}

/// The monitor of a test that checks its cluster from outside.
#[derive(Debug)]
pub struct NoCheckers;

impl Monitor for NoCheckers {
    fn observe(&mut self, _: Time, _: NodeId, _: &NodeStep<'_>) {}

    fn leader(&self) -> Option<Ballot> {
        None
    }

    fn violation(&self) -> Option<&str> {
        None
    }
}
