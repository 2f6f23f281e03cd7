//! What a replica passes to the upkeep of its node, which knows the peers and the leader.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot};
use crate::protocol::drops::{DropEntry, DropMessage};
use crate::service::drop_history::DropRecord;

/// An effect of the gate, or its status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DropOutput {
    /// To one peer.
    Send(NodeId, DropMessage),
    /// To all peers.
    Broadcast(DropMessage),
    /// To the leader.
    Propose(DropEntry),
    /// To the other parts of the node.
    Status(Arc<DropStatus>),
}

/// The drops of a replica, and its present wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DropStatus {
    /// The replica waits for its peers.
    pub wait: Option<SlotWait>,
    /// The replica waits until its disk has space for the ledger.
    pub lacks_space: bool,
    /// The replica waits before it tries a slot again, because a hook has failed in it.
    pub failed_hook: Option<HookWait>,
    /// The number of dropped commands in the applied slots.
    pub count: u64,
    /// The newest of them, oldest first.
    pub recent: Vec<DropRecord>,
}

impl DropStatus {
    /// Whether the replica may not run its next slot. Another node should lead then.
    pub fn awaits_slot(&self) -> bool {
        self.wait.is_some() || self.lacks_space || self.failed_hook.is_some()
    }
}

/// A replica holds a slot, or has waited for seconds that another replica completes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotWait {
    /// The slot.
    pub slot: Slot,
    /// The index of the command in which the replica has failed; `None` if it is no decider.
    pub blamed: Option<u32>,
    /// The deciders that have not consented to a drop. If there is none, only a leader is needed.
    pub missing: Vec<NodeId>,
}

/// A hook of the service has ended earlier runs of a replica. No drop can remove a hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookWait {
    /// The slot that calls the hook.
    pub slot: Slot,
    /// The name of the hook, such as `on_timer`.
    pub hook: String,
    /// The message of its panic or error; `None` if the process has ended without one.
    pub cause: Option<String>,
}
