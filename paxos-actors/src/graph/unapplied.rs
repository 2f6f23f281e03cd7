//! The chosen values that follow the snapshot of a starting node.

use paxos_core::{Learner, Slot, Value};

use crate::config::start_error::StartError;
use crate::log::OpenError;
use crate::log::evicted::EvictedLog;

/// A start passes them twice: the gate must know all verdicts before the first slot runs.
pub(super) struct UnappliedValues {
    pub(super) first: Slot,
    /// `None` if the learner has the values in memory.
    pub(super) on_disk: Option<EvictedLog>,
}

impl UnappliedValues {
    /// The first pass. Afterwards, the learner knows all these slots.
    pub(super) fn learn(
        &mut self,
        learner: &mut Learner,
        mut visit: impl FnMut(Slot, &Value) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        let Some(log) = &mut self.on_disk else { return self.replay(learner, visit) };
        loop {
            let values = log.advance(learner).map_err(OpenError::from)?;
            if values.is_empty() {
                return Ok(());
            }
            values.iter().try_for_each(|(slot, value)| visit(*slot, value))?;
        }
    }

    /// The second pass.
    pub(super) fn replay(
        &mut self,
        learner: &Learner,
        mut visit: impl FnMut(Slot, &Value) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        let Some(log) = &mut self.on_disk else {
            return learner.chosen(self.first).try_for_each(|(slot, value)| visit(slot, value));
        };
        let mut next = self.first;
        while next < learner.next() {
            for (slot, value) in log.chosen(next..learner.next(), &[]).map_err(OpenError::from)? {
                visit(slot, &value)?;
                next = slot.next();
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
