//! The messages and log entries with which replicas agree to drop a command.

use serde::{Deserialize, Serialize};

use crate::base::ids::{NodeId, Slot};
use crate::base::life::Life;

/// The place of a command in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CommandPlace {
    /// Its slot.
    pub slot: Slot,
    /// Its number within the slot.
    pub index: u32,
}

impl CommandPlace {
    /// The lowest place of a slot.
    pub fn first_in(slot: Slot) -> Self {
        CommandPlace { slot, index: 0 }
    }
}

/// A replica has never completed a slot, and does not run it before the verdict of this round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SlotHold {
    /// The life of the replica.
    pub life: Life,
    /// The number of valid verdicts for the slot that the replica has followed.
    pub round: u32,
    /// The index of the command in which it has failed.
    pub blamed: u32,
}

/// A message between two replicas. It stays true, so it may arrive late or twice.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DropMessage {
    /// The sender may not run a slot yet. It repeats this message until it may.
    Waiting {
        /// The slot.
        slot: Slot,
        /// Its consent to a drop.
        hold: Option<SlotHold>,
    },
    /// The answer to `Waiting`: some replica has completed the slots `first..end`.
    Completed {
        /// The slot of the question.
        first: Slot,
        /// The first slot that the answer does not cover.
        end: Slot,
        /// All dropped commands in these slots.
        drops: Vec<CommandPlace>,
    },
}

/// An entry of the log. A replica creates it, and any leader proposes it unchecked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DropEntry {
    /// Ends a round of holds. Only the first verdict of a round in the log is valid.
    Verdict {
        /// The slot of the holds.
        slot: Slot,
        /// Their round.
        round: u32,
        /// The index of the command that no replica runs. With `None`, all try again.
        drops: Option<u32>,
    },
    /// A node has started without a reliable [note](crate::drops::stored::SlotNote). Its earlier
    /// runs cannot have completed the slot of this entry or a later one.
    Started {
        /// The node.
        node: NodeId,
        /// The run that has created the entry.
        incarnation: u64,
    },
    /// The deciders of a slot seem to be gone. Each later verdict for a sealed slot counts as a
    /// retry, so the log up to this entry has all its drops, and any replica may run it.
    Seal {
        /// The first slot that is not sealed. All slots below it precede this entry.
        end: Slot,
    },
}
