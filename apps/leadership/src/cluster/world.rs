//! The cluster of a run, as a scenario sees it.

use paxos_core::{NodeId, Random};
use paxos_virtual::{Cluster, Conditions};
use tokio::time::Instant;

use super::observer::RunObserver;

/// The cluster of a run, with its observer.
pub struct World<'a> {
    pub cluster: &'a mut Cluster,
    /// Records events. The scenario reports to it which node is faulty.
    pub observer: &'a RunObserver,
    /// Determines the time and duration of faults. It is the same for every policy.
    pub random: Random,
    /// The conditions of the network without a fault.
    pub normal: Conditions,
}

impl World<'_> {
    /// Runs the cluster until the given time.
    ///
    /// # Errors
    /// The first violated guarantee, or a node that stopped by itself.
    pub async fn pass(&mut self, until: Instant) -> Result<(), String> {
        match self.cluster.run_until(until).await? {
            None => Ok(()),
            Some((node, fault)) => Err(format!("{node} stopped by itself: {fault:?}")),
        }
    }

    /// Runs the cluster while a node is faulty. The oracle knows that from start to end.
    pub async fn pass_with_fault(
        &mut self,
        node: NodeId,
        why: &str,
        until: Instant,
    ) -> Result<(), String> {
        self.observer.set_faulty(node, true);
        self.cluster.report_suspicion(node, Some(why));
        self.pass(until).await?;
        self.observer.set_faulty(node, false);
        self.cluster.report_suspicion(node, None);
        Ok(())
    }

    /// Crashes a node. It restarts at the end of the run, when all faults are healed.
    pub async fn crash(&mut self, node: NodeId, end: Instant) -> Result<(), String> {
        self.cluster.crash(node);
        self.pass_with_fault(node, "its host has failed", end).await
    }

    /// Cuts or restores both directions of a link.
    pub fn set_cut(&self, one: NodeId, other: NodeId, is_cut: bool) {
        for (from, to) in [(one, other), (other, one)] {
            if is_cut {
                self.cluster.cut(from, to);
            } else {
                self.cluster.reconnect(from, to);
            }
        }
    }

    /// The node with the highest ballot that has led.
    pub fn leader(&self) -> Option<NodeId> {
        self.cluster.checkers().leader().map(|ballot| ballot.node)
    }

    pub fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.cluster.nodes().into_iter().filter(|other| *other != node).collect()
    }

    pub fn random_other(&mut self, node: NodeId) -> NodeId {
        let others = self.others(node);
        others[self.random.below(others.len() as u64) as usize]
    }
}
