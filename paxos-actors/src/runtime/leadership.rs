//! Which node leads, and the fencing number if it is this one.

use paxos_core::NodeId;
use paxos_core::internal::UpkeepStatus;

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
    /// No two leaderships have the same number, and a later one has a higher number. It is at least
    /// the date in microseconds, so that also holds after a restore, and after all disks have gone
    /// back to an earlier state. Ballots and slots can repeat then.
    pub fencing_number: Option<u64>,
}

impl Leadership {
    pub(crate) fn of(status: &UpkeepStatus) -> Self {
        Leadership {
            leader: status.leader.map(|ballot| ballot.node),
            fencing_number: status.fencing_number,
        }
    }
}
