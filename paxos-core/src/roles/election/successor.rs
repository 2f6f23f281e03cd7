//! Which nodes may succeed a leader, and how far a leadership transfer has come.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot, Time};
use crate::cluster::membership::Membership;
use crate::protocol::message::Heartbeat;

/// A transfer waits for the proposals of the leader for at least half this many timeouts. With the
/// default timeout, that is the longest time that a command can wait at a node.
const EXTENSIONS_MAX: u32 = 120;

/// A leadership transfer in progress.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Transfer {
    /// The ballot that is given up.
    pub(super) ballot: Ballot,
    /// The successor; `None`: the first suitable node that has caught up.
    to: Option<NodeId>,
    /// When the transfer is abandoned.
    pub(super) until: Time,
    /// `None` until all proposals of the leader are chosen. Then it is the slot after the last one,
    /// and a successor must know every slot below it.
    end: Option<Slot>,
    /// How often `until` has moved.
    #[serde(default)]
    extensions: u32,
}

impl Transfer {
    pub(super) fn new(ballot: Ballot, to: Option<NodeId>, now: Time, timeout: Duration) -> Self {
        Transfer { ballot, to, until: now.after(timeout), end: None, extensions: 0 }
    }

    /// Restarts the timeout if half of it has passed, and proposals are still not chosen. Returns
    /// whether `until` has moved.
    pub(super) fn extend(&mut self, now: Time, timeout: Duration) -> bool {
        let is_due = self.end.is_none()
            && self.until <= now.after(timeout / 2)
            && self.extensions < EXTENSIONS_MAX;
        if is_due {
            self.extensions += 1;
            self.until = now.after(timeout);
        }
        is_due
    }

    /// All proposals are chosen, the last one in the slot before `next`. A lower slot is a late
    /// report for an earlier transfer.
    pub(super) fn proposals_chosen(&mut self, next: Slot) {
        self.end = self.end.max(Some(next));
    }

    /// Whether the transfer names its successor.
    pub(super) fn is_named(&self) -> bool {
        self.to.is_some()
    }

    /// Whether only the successor has to catch up.
    pub(super) fn waits_for_successor(&self) -> bool {
        self.end.is_some()
    }

    /// Whether the sender of a heartbeat may lead next and knows every chosen slot.
    pub(super) fn suits(
        &self,
        from: NodeId,
        heartbeat: &Heartbeat,
        membership: &Membership,
    ) -> bool {
        heartbeat.can_lead
            && may_succeed(from, self.ballot.node, self.to, membership)
            && self.end.is_some_and(|next| heartbeat.next >= next)
    }

    /// Why the transfer failed.
    pub(super) fn failure(&self) -> String {
        match (self.end, self.to) {
            (None, _) => "its proposals were not chosen in time".to_owned(),
            (Some(next), Some(to)) => format!("{to} did not reach slot {next} in time"),
            (Some(next), None) => format!("no other node reached slot {next} in time"),
        }
    }
}

/// The nodes that may succeed a leader if the operator names none: the other voters, or the other
/// learners if there are no other voters.
pub fn successors(membership: &Membership, leader: NodeId) -> Vec<NodeId> {
    let others: Vec<_> = membership.candidates().filter(|node| *node != leader).collect();
    let voters: Vec<_> =
        others.iter().copied().filter(|node| membership.quorums.contains(*node)).collect();
    if voters.is_empty() { others } else { voters }
}

/// Whether a node may succeed a leader: it is the named successor, or one of [`successors`].
pub(super) fn may_succeed(
    node: NodeId,
    leader: NodeId,
    named: Option<NodeId>,
    membership: &Membership,
) -> bool {
    match named {
        Some(named) => named == node && membership.candidates().any(|candidate| candidate == node),
        None => successors(membership, leader).contains(&node),
    }
}
