//! Requests to transfer leadership.

use paxos_core::internal::ElectionPhase;
use paxos_core::{LeaderChange, LocalMessage, NodeId, Time};
use paxos_net::internal::{Call, Response};
use paxos_net::protocol::Refused;

use crate::actors::gateway::pending::Pending;

/// The transfers that were requested from this node while it leads.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    /// Whether a transfer has to pass the guard.
    pub(super) are_guarded: bool,
    held: Vec<HeldTransfer>,
    /// These wait for the next leader change.
    started: Vec<Pending>,
}

/// A transfer that waits for the guard.
#[derive(Debug)]
pub(super) struct HeldTransfer {
    pub(super) pending: Pending,
    pub(super) to: Option<NodeId>,
    pub(super) since: Time,
}

impl Transfers {
    /// Holds a transfer for the guard, or starts it and returns the message for the roles.
    pub(super) fn request(
        &mut self,
        now: Time,
        pending: Pending,
        to: Option<NodeId>,
    ) -> Option<LocalMessage> {
        if self.are_guarded {
            self.held.push(HeldTransfer { pending, to, since: now });
            return None;
        }
        Some(self.start(pending, to))
    }

    /// Starts a transfer to the successor `to`. Returns the message for the roles.
    pub(super) fn start(&mut self, pending: Pending, to: Option<NodeId>) -> LocalMessage {
        self.started.push(pending);
        LocalMessage::Transfer { to }
    }

    pub(super) fn first_held(&self) -> Option<&HeldTransfer> {
        self.held.first()
    }

    pub(super) fn take_first_held(&mut self) -> Option<Pending> {
        (!self.held.is_empty()).then(|| self.held.remove(0).pending)
    }

    pub(super) fn take_held(&mut self) -> Vec<Pending> {
        self.held.drain(..).map(|held| held.pending).collect()
    }

    /// Removes all requests that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let held = self.held.extract_if(.., |held| selected(&held.pending));
        let mut removed: Vec<_> = held.map(|held| held.pending).collect();
        removed.extend(self.started.extract_if(.., |pending| selected(pending)));
        removed
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.held.iter().map(|held| &held.pending).chain(&self.started)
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
