//! What a replica stores to take part in drops.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::base::ids::Slot;
use crate::protocol::drops::CommandPlace;

/// How far a replica has come. It is written after each slot without a sync, so it outlives the
/// process but not a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlotNote {
    /// Some replica has completed each slot below this one, and the ledger has their drops.
    pub completed_below: Slot,
    /// An earlier run may also have completed the slots below this one. `None`: any slot.
    pub doubtful_below: Option<Slot>,
    /// The index of the command that runs in slot `completed_below`, if the node watches that slot.
    pub running: Option<u32>,
}

impl SlotNote {
    /// The note of a replica that has never run.
    pub const FIRST: SlotNote =
        SlotNote { completed_below: Slot::FIRST, doubtful_below: Some(Slot::FIRST), running: None };
}

/// The note that a starting node finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FoundNote {
    /// The last run has shut down and synced it, or this is the first run.
    Closed(SlotNote),
    /// The last run has failed or was killed, and the system has kept all its writes.
    Interrupted(SlotNote),
    /// Later notes may be lost. A missing note counts as a stale [`SlotNote::FIRST`].
    Stale(SlotNote),
}

/// What a replica has promised and learned about drops. Each change is synced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DropLedger {
    /// All dropped commands that the replica knows.
    pub drops: BTreeSet<CommandPlace>,
    /// The last slot that has had a hold or a verdict.
    pub attempt: Option<SlotAttempt>,
}

/// The newest round of a slot. All slots before it are completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SlotAttempt {
    /// The slot.
    pub slot: Slot,
    /// The number of valid verdicts that the replica has followed.
    pub round: u32,
    /// While the replica holds the slot: the index of the command in which it has failed.
    pub blamed: Option<u32>,
}

impl DropLedger {
    /// The dropped commands of the slots `first..end`.
    pub fn drops_in(&self, first: Slot, end: Slot) -> impl Iterator<Item = CommandPlace> + '_ {
        self.drops.range(CommandPlace::first_in(first)..CommandPlace::first_in(end)).copied()
    }

    pub(super) fn attempt_at(&self, slot: Slot) -> SlotAttempt {
        let stored = self.attempt.filter(|attempt| attempt.slot == slot);
        stored.unwrap_or(SlotAttempt { slot, round: 0, blamed: None })
    }
}
