//! Which node leads, and the fencing number if it is this one.

use paxos_core::{Ballot, NodeId, Slot};

/// Which node leads, as far as one node knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, actix::Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct Leadership {
    /// The leader; `None` during an election, and while the node is cut off.
    pub leader: Option<NodeId>,
    /// The number of this node's leadership, from the moment at which it has applied all commands
    /// of earlier leaders. `None` while it does not lead.
    ///
    /// It is a slot that this leadership has filled. So no two leaderships have the same number,
    /// and a later one has a higher number, also after a membership change or a restore. Ballots
    /// do not rise in these two cases.
    pub fencing_number: Option<u64>,
}

/// What the gateway and the apply actor report about leaders.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeaderReports {
    /// The ballot of the leader.
    pub(crate) leader: Option<Ballot>,
    /// The highest own ballot of which this node has applied a batch, and the slot of the first.
    pub(crate) first_batch: Option<(Ballot, Slot)>,
}

impl LeaderReports {
    pub(crate) fn leadership(self) -> Leadership {
        let current = self.first_batch.filter(|(ballot, _)| Some(*ballot) == self.leader);
        Leadership {
            leader: self.leader.map(|ballot| ballot.node),
            fencing_number: current.map(|(_, slot)| slot.0),
        }
    }
}
