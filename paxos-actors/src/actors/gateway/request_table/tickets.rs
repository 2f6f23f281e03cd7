//! The numbers by which a gateway recognises the answers to what it has sent.

use paxos_core::NodeId;
use paxos_core::internal::Origin;

/// The lower bits of a ticket count within a run of the node, and the bits above count the runs.
/// They wrap around in later lives. The runs of two successive lives stay over 6 million apart.
const RUN_SHIFT: u32 = 40;

/// Batches, probes, reads and relays share one sequence of tickets.
#[derive(Debug)]
pub(super) struct Tickets {
    me: NodeId,
    incarnation: u64,
    last: u64,
}

impl Tickets {
    /// Tickets are unique across restarts, so that a response to an earlier run is ignored.
    pub(super) fn new(me: NodeId, incarnation: u64) -> Self {
        Tickets { me, incarnation, last: incarnation << RUN_SHIFT }
    }

    pub(super) fn take(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// The ticket that [`Tickets::take`] returns next.
    pub(super) fn peek(&self) -> u64 {
        self.last + 1
    }

    /// How the log names the proposal with this ticket.
    pub(super) fn origin(&self, ticket: u64) -> Origin {
        Origin { node: self.me, incarnation: self.incarnation, number: ticket }
    }
}
