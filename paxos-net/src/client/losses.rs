//! The nodes that have vanished while they had a copy of one call.
//!
//! A query, or the decoding of a command, can end the process that runs it. A client that repeats
//! such a call would end one node after the other. So a call pauses after two losses, until
//! `inquiry.rs` has found out whether they were deaths.
//!
//! Invariant: one outage causes one loss. After a loss, a node gets the call only if it has
//! just answered.
//!
//! The client cannot always tell when a node has died, so the count is only a suspicion. It is too
//! high if a node had died shortly before it got the call, or if a relaying node wrongly suspects a
//! leader that dies later. It is too low if one node dies twice, and the client sees one death and
//! a relaying node the other.

use std::sync::Arc;
use std::time::Duration;

use paxos_core::NodeId;
use tokio::time::Instant;

use super::call_table::SentCall;
use super::wire::{RequestPermit, Wire};
use crate::wire::protocol::{Call, Response};

/// The losses of one call that may have been deaths.
#[derive(Default)]
pub(super) struct Losses {
    /// At most two, oldest first.
    open: Vec<LostCopy>,
    /// The request that follows the present copy of a command. See [`Losses::ask_for_receipt`].
    receipt: Option<(SentCall, RequestPermit)>,
}

/// A node has vanished with a copy of the call, and has not announced a stop.
#[derive(Clone)]
pub(super) struct LostCopy {
    pub(super) node: NodeId,
    pub(super) sent: Instant,
    pub(super) noticed: Instant,
    /// The connection of that copy. It leads to another node if that one has relayed the copy.
    wire: Arc<Wire>,
}

impl Losses {
    /// Records the end of an attempt whose connection has fallen silent or ended.
    pub(super) fn add_direct(&mut self, call: &Call, wire: &Arc<Wire>, sent: Instant) {
        if reaches_service(call) && wire.has_vanished() {
            self.open.retain(|known| known.is_relayed() || !Arc::ptr_eq(&known.wire, wire));
            self.open.push(LostCopy::now(wire.welcome().node, wire, sent));
        }
    }

    /// Records that the node of `wire` has relayed a query to `node`, and has then lost that node.
    pub(super) fn add_relayed(&mut self, node: NodeId, wire: &Arc<Wire>, sent: Instant) {
        let relay = wire.welcome().node;
        // The client and each relay notice one death at different times.
        let is_same =
            |known: &&mut LostCopy| known.node == node && known.wire.welcome().node != relay;
        match self.open.iter_mut().find(is_same) {
            Some(known) => known.wire = wire.clone(),
            None => self.open.push(LostCopy::now(node, wire, sent)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Sends a request after a repeated command. A gateway decodes each command when it arrives,
    /// and keeps the order of a connection. So its answer proves that the command has not ended the
    /// node there. A failure in a slot is a matter for drops.
    pub(super) fn ask_for_receipt(&mut self, call: &Call, wire: &Arc<Wire>) {
        if !self.open.is_empty()
            && matches!(call, Call::Operate(_))
            && let Some(permit) = wire.clone().try_reserve()
            && let Ok(sent) = wire.send(&Call::Members, Duration::ZERO, false)
        {
            self.receipt = Some((sent, permit));
        }
    }

    /// Call it after each attempt. Forgets the losses that are refuted by now, and returns whether
    /// two remain.
    pub(super) fn review(&mut self) -> bool {
        if self.take_receipt() {
            self.open.clear();
        }
        self.open.retain(|loss| !loss.is_refuted());
        self.open.len() >= 2
    }

    /// The losses, if they are two.
    pub(super) fn pair(&self) -> Option<[LostCopy; 2]> {
        self.open.first_chunk().cloned()
    }

    /// Forgets one loss of [`Losses::pair`].
    pub(super) fn dismiss(&mut self, index: usize) {
        self.open.remove(index);
    }

    fn take_receipt(&mut self) -> bool {
        let is_receipt = |response: &Response| matches!(response, Response::Members(_));
        self.receipt.take().is_some_and(|(mut sent, _)| sent.take_if(is_receipt).is_some())
    }
}

impl LostCopy {
    fn now(node: NodeId, wire: &Arc<Wire>, sent: Instant) -> Self {
        LostCopy { node, sent, noticed: Instant::now(), wire: wire.clone() }
    }

    /// Whether the node has answered on the same connection after all, or has announced its stop.
    pub(super) fn is_refuted(&self) -> bool {
        !self.is_relayed() && !self.wire.has_vanished()
    }

    /// Whether that can still happen.
    pub(super) fn awaits_connection(&self) -> bool {
        !self.is_relayed() && self.wire.is_open() && self.wire.has_vanished()
    }

    fn is_relayed(&self) -> bool {
        self.node != self.wire.welcome().node
    }
}

/// Whether the call has a query or a command, which a node passes to the code of the service.
fn reaches_service(call: &Call) -> bool {
    match call {
        Call::Query { .. } => true,
        Call::Operate(operation) => operation.command().is_some(),
        _ => false,
    }
}
