//! What the leader knows about its cluster, and the [`ClusterEvidence`] that follows from it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxos_core::internal::{ClusterEvidence, Heartbeat, Life, NodeCondition, SurveyAnswer};
use paxos_core::{Ballot, Configurations, MemberRole, Membership, NodeId, Slot, Time};

use super::link_survey::OwnLinks;

/// What the leader knows about its cluster.
#[derive(Debug)]
pub(crate) struct LeaderEvidence {
    /// The ballot under which this node leads.
    pub(crate) ballot: Ballot,
    pub(crate) configurations: Configurations,
    /// The first slot that this node has not applied.
    pub(crate) next: Slot,
    /// The nodes with a recent heartbeat.
    pub(crate) reached: BTreeSet<NodeId>,
    /// The last heartbeat of each peer.
    pub(crate) heartbeats: BTreeMap<NodeId, Heartbeat>,
    pub(crate) links: OwnLinks,
    /// See [`NodeStatus::pace`](paxos_net::NodeStatus::pace).
    pub(crate) pace: Duration,
    /// The time for a message to the farthest peer, and for its next heartbeat.
    pub(crate) report_time: Duration,
    /// Why the node of the first waiting change cannot rejoin, even if all others work.
    pub(crate) rejoin_obstacle: Option<String>,
}

impl LeaderEvidence {
    pub(super) fn me(&self) -> NodeId {
        self.ballot.node
    }

    /// The newest membership.
    pub(super) fn present(&self) -> &Membership {
        &self.configurations.newest().1
    }

    /// The conditions of the members, and the links that have worked since this time. With a
    /// `probe`, a member must have synced and learned that slot.
    pub(super) fn since(
        &self,
        answers: &BTreeMap<NodeId, SurveyAnswer>,
        since: Time,
        probe: Option<Slot>,
    ) -> ClusterEvidence {
        let mut evidence = ClusterEvidence::default();
        for (node, member) in &self.present().members {
            let answer = answers.get(node);
            evidence.set_condition(*node, self.condition(*node, member.role, answer, probe));
            let heard = answer.into_iter().flat_map(|answer| &answer.heard);
            let recent = heard.filter(|(_, began)| **began >= since);
            evidence.set_heard(*node, recent.map(|(peer, _)| *peer).collect());
        }
        evidence
    }

    /// A second process with a wrong data directory must not displace a node that works.
    pub(super) fn refuse_rejoin(&self, node: NodeId) -> Option<String> {
        let runs = node == self.me() || self.recent_heartbeat(node).is_some();
        let text = || format!("node {} still runs as another process: stop one of them", node.0);
        self.rejoin_obstacle.clone().or_else(|| runs.then(text))
    }

    /// The first slot that a peer did not know at its last heartbeat.
    pub(super) fn progress_of(&self, node: NodeId) -> Slot {
        self.heartbeats.get(&node).map_or(Slot::FIRST, |last| last.next)
    }

    fn condition(
        &self,
        node: NodeId,
        role: MemberRole,
        answer: Option<&SurveyAnswer>,
        probe: Option<Slot>,
    ) -> NodeCondition {
        if node == self.me() {
            return NodeCondition::Ready;
        }
        let follows =
            |last: &&Heartbeat| last.leader.is_some_and(|ballot| ballot.node == self.me());
        let Some(last) = self.recent_heartbeat(node).filter(follows) else {
            return NodeCondition::Unreachable;
        };
        let is_unsynced = match probe {
            Some(probe) => role.accepts() && last.synced.next <= probe,
            None => answer.is_some_and(|answer| answer.is_log_stalled),
        };
        if Life::of(last.incarnation) < self.configurations.newest_life(node) {
            NodeCondition::FormerLife
        } else if last.full {
            NodeCondition::Full
        } else if role.learns() && probe.is_some_and(|probe| last.next <= probe) {
            NodeCondition::Lagging
        } else if is_unsynced {
            NodeCondition::Unsynced
        } else if role.leads() && !last.can_lead {
            NodeCondition::CannotLead
        } else {
            NodeCondition::Ready
        }
    }

    fn recent_heartbeat(&self, node: NodeId) -> Option<&Heartbeat> {
        if self.reached.contains(&node) { self.heartbeats.get(&node) } else { None }
    }
}
