//! Leader placement: a leader hands its leadership back to a node with a higher priority, once that
//! node has proved to be steady.
//!
//! Apart from that transfer, a priority only delays the campaigns of other nodes. So a returning
//! node cannot depose a working leader.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot, Time};
use crate::protocol::message::Heartbeat;

/// How long a node must be steady before the first hand-back. Each hand-back doubles this time.
const PROBATION: Duration = Duration::from_secs(5);

/// The time doubles at most this often, to 640 s.
const DOUBLINGS_MAX: u32 = 7;

/// After this time without a hand-back to a node, the earlier ones no longer count.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1800);

/// What a node knows about the nodes with a priority above 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Placement {
    nodes: BTreeMap<NodeId, Preferred>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Preferred {
    priority: u8,
    reaches_quorum: bool,
    steady: Option<Steady>,
    hand_backs: u32,
    last_hand_back: Time,
}

/// A period in which a follower was reachable, able to lead and up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Steady {
    since: Time,
    incarnation: u64,
    goal: CatchUpGoal,
}

/// A follower is up to date if it knows the slots below `next` by the time `due`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct CatchUpGoal {
    pub(super) next: Slot,
    pub(super) due: Time,
}

impl Placement {
    pub(super) fn set_priority(&mut self, node: NodeId, priority: u8, reaches_quorum: bool) {
        if priority == 0 {
            self.nodes.remove(&node);
            return;
        }
        let preferred = self.nodes.entry(node).or_default();
        preferred.priority = priority;
        preferred.reaches_quorum = reaches_quorum;
    }

    pub(super) fn priority(&self, node: NodeId) -> u8 {
        self.nodes.get(&node).map_or(0, |preferred| preferred.priority)
    }

    /// Ends the steady periods of the nodes that match.
    pub(super) fn interrupt(&mut self, is_interrupted: impl Fn(NodeId) -> bool) {
        for (node, preferred) in &mut self.nodes {
            preferred.steady.take_if(|_| is_interrupted(*node));
        }
    }

    /// The leader has received a heartbeat. `goal` applies once the sender has met its last one.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Time,
        from: NodeId,
        heartbeat: &Heartbeat,
        goal: CatchUpGoal,
    ) {
        let Some(preferred) = self.nodes.get_mut(&from) else { return };
        let incarnation = heartbeat.incarnation;
        let continues =
            |steady: &Steady| steady.incarnation == incarnation && now <= steady.goal.due;
        let mut steady =
            preferred.steady.filter(continues).unwrap_or(Steady { since: now, incarnation, goal });
        if heartbeat.next >= steady.goal.next {
            steady.goal = goal;
        }
        let is_able = heartbeat.can_lead && heartbeat.leader.is_some() && preferred.reaches_quorum;
        preferred.steady = is_able.then_some(steady);
    }

    /// The highest priority among the steady followers.
    pub(super) fn best_priority(&self) -> u8 {
        let steady = self.nodes.values().filter(|preferred| preferred.steady.is_some());
        steady.map(|preferred| preferred.priority).max().unwrap_or(0)
    }

    /// The node to which the leader `me` transfers its leadership now, if any. It waits for a
    /// better node that is due soon, so that one transfer is enough.
    pub(super) fn take_hand_back(&mut self, now: Time, me: NodeId) -> Option<NodeId> {
        let mine = self.priority(me);
        let is_due = |preferred: &Preferred, by| preferred.due(now).is_some_and(|due| due <= by);
        let (node, preferred) = self
            .nodes
            .iter_mut()
            .filter(|(_, steady)| {
                steady.priority > mine && is_due(steady, now.after(PROBATION / 2))
            })
            .max_by_key(|(_, steady)| (steady.priority, is_due(steady, now)))
            .filter(|(_, steady)| is_due(steady, now))?;
        preferred.hand_backs = preferred.recent_hand_backs(now) + 1;
        preferred.last_hand_back = now;
        preferred.steady = None;
        Some(*node)
    }
}

impl Preferred {
    fn recent_hand_backs(&self, now: Time) -> u32 {
        let is_recent = now.since(self.last_hand_back) < FORGOTTEN_AFTER;
        if is_recent { self.hand_backs.min(DOUBLINGS_MAX) } else { 0 }
    }

    /// When the node will have been steady for long enough.
    fn due(&self, now: Time) -> Option<Time> {
        Some(self.steady?.since.after(PROBATION * (1 << self.recent_hand_backs(now))))
    }
}
