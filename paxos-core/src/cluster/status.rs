//! The status of a node and its cluster, as its roles report it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, NodeId, Slot};

/// What one node knows at one moment. Each role fills in its own fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// From the election role: the ballot of the current leader, as far as this node knows.
    pub leader: Option<Ballot>,
    /// From the election role: this node and the peers that sent a heartbeat recently.
    pub reached: BTreeSet<NodeId>,
    /// From the election role: the total weight of the acceptors among `reached`.
    pub reached_weight: u64,
    /// From the election role: the total weight of all acceptors.
    pub total_weight: u64,
    /// From the election role: the weight that a quorum needs: that of phase 2 while there is a
    /// leader, and otherwise that of the phase that needs more.
    pub needed_weight: u64,
    /// From the election role: no command can be chosen, because too many acceptors have full
    /// disks.
    pub no_space: bool,
    /// From the election role: how much its failure detector suspects each peer, in thousandths of
    /// the detector's own scale.
    pub suspicion: BTreeMap<NodeId, u64>,
    /// From the election role: how many leaders it has suspected that had not failed, since they
    /// sent a heartbeat later.
    pub false_suspicions: u64,
    /// From the acceptor: the highest ballot that it has promised.
    pub promised: Ballot,
    /// From the learner: the first slot not known to be chosen; 0 without a learner.
    pub next: Slot,
    /// From the learner: the number of slots without a known value below the highest chosen slot.
    pub gaps: u64,
    /// From the snapshot sync: the first slot that the newest snapshot does not cover; 0 without a
    /// snapshot.
    pub snapshot_end: Slot,
    /// From the proposer: the number of slots with a proposal that is not chosen yet.
    pub in_flight: u64,
    /// From the roles: the number of invalid messages dropped.
    pub dropped: u64,
    /// From the roles: the number of contradictions found, which need an operator. One ballot
    /// proposed two values for a slot, or a peer knows another chosen value. The driver adds its
    /// own: replicas that differ, an unreadable snapshot, a blocked state machine.
    pub alarms: u64,
}
