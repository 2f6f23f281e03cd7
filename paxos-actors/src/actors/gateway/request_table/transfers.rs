//! Requests to transfer leadership.

use paxos_core::internal::ElectionPhase;
use paxos_core::{LeaderChange, LocalMessage, NodeId, Time};
use paxos_net::internal::{Call, Response};
use paxos_net::protocol::Refused;

use crate::actors::gateway::pending::Pending;
use crate::actors::guard::GuardedTransfer;

/// The transfers that were requested from this node while it leads.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// These wait for the guard.
    guarded: Vec<(GuardedTransfer, Pending)>,
    /// These wait for the next leader change.
    started: Vec<Pending>,
}

impl Transfers {
    /// Adds a transfer to the successor `to`. It waits for the guard.
    pub(super) fn add(&mut self, now: Time, pending: Pending, to: Option<NodeId>) {
        let transfer = GuardedTransfer { to, since: now, deadline: pending.deadline };
        self.guarded.push((transfer, pending));
    }

    /// Starts a transfer to the successor `to`. Returns the message for the roles.
    pub(super) fn start(&mut self, pending: Pending, to: Option<NodeId>) -> LocalMessage {
        self.started.push(pending);
        LocalMessage::Transfer { to }
    }

    pub(super) fn first_guarded(&self) -> Option<GuardedTransfer> {
        self.guarded.first().map(|(transfer, _)| *transfer)
    }

    pub(super) fn take_first_guarded(&mut self) -> Option<Pending> {
        (!self.guarded.is_empty()).then(|| self.guarded.remove(0).1)
    }

    pub(super) fn take_guarded(&mut self) -> Vec<Pending> {
        self.guarded.drain(..).map(|(_, pending)| pending).collect()
    }

    /// Removes all requests that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let guarded = self.guarded.extract_if(.., |(_, pending)| selected(pending));
        let mut removed: Vec<_> = guarded.map(|(_, pending)| pending).collect();
        removed.extend(self.started.extract_if(.., |pending| selected(pending)));
        removed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.guarded.iter().map(|(_, pending)| pending).chain(&self.started)
    }
}

/// Whether the request asks for a transfer.
pub(super) fn is_transfer(pending: &Pending) -> bool {
    matches!(pending.call, Call::Transfer { .. })
}

/// Whether the request asks for a transfer with nothing to do: the node that should give up
/// leadership no longer leads, or the successor already does.
pub(super) fn is_complete(pending: &Pending, leader: NodeId) -> bool {
    matches!(pending.call, Call::Transfer { from, to } if from != leader || to == Some(leader))
}

/// The response to a transfer that node `me` has started, after a change to `leader`. `None`: the
/// election of this node ended the transfer, so it must start again.
pub(super) fn outcome(me: NodeId, leader: NodeId, change: &LeaderChange) -> Option<Response> {
    if leader != me {
        Some(Response::Leader { leader })
    } else if let Some(ElectionPhase::Elect(_)) = change.took {
        None
    } else {
        Some(Response::Refused(Refused::TransferFailed { why: change.why.clone() }))
    }
}
