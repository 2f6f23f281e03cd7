//! Requests to transfer leadership.

use paxos_core::{ElectionPhase, LeaderChange, LocalMessage, NodeId};
use paxos_net::protocol::{Call, Refused, Response};

use crate::actors::gateway::pending::Pending;

/// The transfers that this node has started. They wait for the next leader change.
#[derive(Debug, Default)]
pub(super) struct Transfers {
    started: Vec<Pending>,
}

impl Transfers {
    /// Starts a transfer to the successor `to`. Returns the message for the roles.
    pub(super) fn start(&mut self, pending: Pending, to: Option<NodeId>) -> LocalMessage {
        self.started.push(pending);
        LocalMessage::Transfer { to }
    }

    /// Removes all requests that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        self.started.extract_if(.., |pending| selected(pending)).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.started.iter()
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
