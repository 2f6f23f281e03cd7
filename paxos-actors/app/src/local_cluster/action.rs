//! Faults and repairs that a demo offers.

use std::collections::BTreeMap;

use paxos_core::{ElectionPolicy, NodeId};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::local_cluster::children::Children;

/// What the demo has done to each node that it has broken: "killed", "paused" or "cut off".
pub type BrokenNodes = BTreeMap<u64, String>;

/// A fault, or its repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DemoAction {
    /// What to do.
    pub action: ActionKind,
    /// The node. Without it, faults affect the leader, and repairs affect all nodes.
    pub node: Option<u64>,
}

/// The kinds of [`DemoAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ActionKind {
    /// Kill the process of the node.
    Kill,
    /// Pause the process of the node.
    Pause,
    /// Drop all packets from and to the node.
    CutOff,
    /// End pauses, and stop dropping packets.
    Heal,
    /// Restart the node. Without a node: start all nodes that were killed.
    Restart,
    /// Restart the nodes one after the other with the next election policy.
    Policy,
}

impl DemoAction {
    /// Performs the action, notes it in `faults`, and returns a description of the result.
    ///
    /// # Errors
    /// If a node does not start.
    pub async fn apply(
        self,
        children: &mut Children,
        faults: &mut BrokenNodes,
    ) -> anyhow::Result<String> {
        let node = self.node.map(NodeId);
        match self.action {
            ActionKind::Heal => {
                for running in children.running() {
                    if node.is_none_or(|node| node == running) {
                        children.signal(running, Signal::CONT);
                        children.signal(running, Signal::USR2);
                        faults.remove(&running.0);
                    }
                }
                Ok("all pauses and cuts have ended".to_owned())
            }
            ActionKind::Restart => restart(children, faults, node).await,
            ActionKind::Policy => switch_policy(children, faults).await,
            ActionKind::Kill => inject(children, faults, node, Signal::KILL, "killed").await,
            ActionKind::Pause => inject(children, faults, node, Signal::STOP, "paused").await,
            ActionKind::CutOff => inject(children, faults, node, Signal::USR1, "cut off").await,
        }
    }
}

/// Sends a signal to a node, or to the leader. `done` describes the effect.
async fn inject(
    children: &mut Children,
    faults: &mut BrokenNodes,
    node: Option<NodeId>,
    signal: Signal,
    done: &str,
) -> anyhow::Result<String> {
    // A node without a quorum may still have the highest ballot, but the displays show no leader.
    let leader = children.status().await.nodes.into_iter().find(|line| line.leads());
    let Some(node) = node.or(leader.map(|line| NodeId(line.node))) else {
        return Ok("there is no leader: choose a node".to_owned());
    };
    if !children.running().contains(&node) {
        return Ok(format!("node {} is not running", node.0));
    }
    match signal {
        // This also waits until the process has exited.
        Signal::KILL => children.kill(node).await?,
        signal => children.signal(node, signal),
    }
    faults.insert(node.0, done.to_owned());
    Ok(format!("node {} was {done}", node.0))
}

async fn restart(
    children: &mut Children,
    faults: &mut BrokenNodes,
    node: Option<NodeId>,
) -> anyhow::Result<String> {
    let nodes = match node {
        Some(node) => {
            if children.running().contains(&node) {
                children.kill(node).await?;
            }
            vec![node]
        }
        None => children.nodes(),
    };
    for node in nodes {
        if !children.running().contains(&node) {
            children.start_node(node).await?;
            faults.remove(&node.0);
        }
    }
    Ok(match node {
        Some(node) => format!("node {} has restarted", node.0),
        None => "all nodes are running".to_owned(),
    })
}

/// The old leader is the last node to restart, so that leadership changes only once.
async fn switch_policy(
    children: &mut Children,
    faults: &mut BrokenNodes,
) -> anyhow::Result<String> {
    let mut cluster = children.cluster().clone();
    let policies: Vec<_> = ElectionPolicy::built_in().collect();
    let current = policies.iter().position(|policy| *policy == cluster.election.policy);
    cluster.election.policy = policies[current.map_or(0, |current| (current + 1) % policies.len())];
    let policy = cluster.election.policy.full_name();
    children.set_cluster(cluster)?;
    let leader = children.leader().await;
    let mut nodes = children.nodes();
    nodes.sort_by_key(|node| Some(*node) == leader);
    for node in nodes {
        // A paused node could not stop.
        children.signal(node, Signal::CONT);
        children.stop(node).await?;
        children.start_node(node).await?;
        faults.remove(&node.0);
    }
    Ok(format!("the election policy is {policy} now"))
}
