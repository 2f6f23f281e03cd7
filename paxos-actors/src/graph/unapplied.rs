//! The chosen values that follow the snapshot of a starting node.

use paxos_core::{Effect, ForkCheck, Learner, Slot};

use crate::actors::apply::held::HeldEffects;
use crate::log::DiskError;
use crate::log::evicted::EvictedLog;
use crate::log::stored_gate::StoredGate;

/// A start passes them twice: the gate must know all verdicts before the first slot runs.
pub(super) struct UnappliedValues {
    pub(super) first: Slot,
    /// `None` if the learner has the values in memory.
    pub(super) on_disk: Option<EvictedLog>,
}

impl UnappliedValues {
    /// The first pass. Afterwards, the learner knows all these slots. The gate has seen those that
    /// precede a fork, and `held` has them for the second pass.
    pub(super) fn learn(
        &mut self,
        learner: &mut Learner,
        forks: &ForkCheck,
        stored: &mut StoredGate,
        held: &mut HeldEffects,
    ) -> Result<(), DiskError> {
        let Some(log) = &mut self.on_disk else {
            for (slot, value) in learner.chosen(self.first).filter(|(slot, _)| forks.replays(*slot))
            {
                stored.update(|gate| gate.on_chosen(slot, value))?;
                held.push(Effect::Apply { slot, value: value.clone() });
            }
            return Ok(());
        };
        while let page = log.advance(learner)?
            && !page.is_empty()
        {
            for (slot, value) in page.into_iter().filter(|(slot, _)| forks.replays(*slot)) {
                stored.update(|gate| gate.on_chosen(slot, &value))?;
                held.push_logged(slot, value);
            }
        }
        Ok(())
    }

    /// The first slot from which the log leads to these values without a gap.
    pub(super) fn start_of_log(&self, learner: &Learner) -> Slot {
        let start = match &self.on_disk {
            Some(log) => log.logged().around(Slot(self.first.0 - 1)).map(|slots| slots.start),
            None => learner.chosen(Slot::FIRST).next().map(|(slot, _)| slot),
        };
        start.map_or(self.first, |start| start.min(self.first))
    }
}
