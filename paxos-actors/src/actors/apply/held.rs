//! The effects of the learner that wait for a verdict, or for disk space.

use std::collections::VecDeque;

use paxos_core::{Effect, Slot};

use crate::runtime::backpressure::QueueBytes;
use crate::runtime::messages::effect_size;

/// This many bytes may wait for a verdict or a seal besides the limit of the queue. That entry
/// follows them, and the learner of a full queue would not receive it.
const HOLD_ALLOWANCE: usize = 256 << 20;

#[derive(Default)]
pub(super) struct HeldEffects {
    effects: VecDeque<Effect>,
    bytes: usize,
    /// The bytes that count towards the limit of the queue.
    counted: usize,
}

impl HeldEffects {
    /// A fetched state replaces all that waits before it.
    pub(super) fn push(&mut self, effect: Effect) {
        if matches!(effect, Effect::Restore { .. }) {
            self.effects.clear();
            self.bytes = 0;
        }
        self.bytes += effect_size(&effect);
        self.effects.push_back(effect);
    }

    pub(super) fn first(&self) -> Option<&Effect> {
        self.effects.front()
    }

    /// The first slot after the waiting values; `None` also if a fetched state precedes them.
    pub(super) fn end(&self) -> Option<Slot> {
        match (self.effects.front()?, self.effects.back()?) {
            (Effect::Apply { .. }, Effect::Apply { slot, .. }) => Some(slot.next()),
            _ => None,
        }
    }

    pub(super) fn pop(&mut self) -> Option<Effect> {
        let effect = self.effects.pop_front()?;
        self.bytes -= effect_size(&effect);
        Some(effect)
    }

    pub(super) fn count_in(&mut self, queue: &QueueBytes, awaits_entry: bool) {
        let counted =
            if awaits_entry { self.bytes.saturating_sub(HOLD_ALLOWANCE) } else { self.bytes };
        if counted != self.counted {
            queue.add(counted);
            queue.remove(std::mem::replace(&mut self.counted, counted));
        }
    }
}

#[cfg(test)]
mod tests {
    use paxos_core::Value;

    use super::*;

    #[test]
    fn only_a_wait_for_an_entry_has_the_allowance() {
        let queue = QueueBytes::default();
        let counted = |held: &mut HeldEffects, awaits_entry| {
            held.count_in(&queue, awaits_entry);
            queue.bytes()
        };
        let effect = || Effect::Apply { slot: Slot::FIRST, value: Value::Noop };
        let size = effect_size(&effect());
        let mut held = HeldEffects { bytes: HOLD_ALLOWANCE - size, ..HeldEffects::default() };
        held.push(effect());
        assert_eq!(counted(&mut held, true), 0);
        held.push(effect());
        assert_eq!(counted(&mut held, true), size);
        assert_eq!(counted(&mut held, false), HOLD_ALLOWANCE + size);
        held.pop();
        assert_eq!(counted(&mut held, true), 0);

        held.push(Effect::Restore { next: Slot(9) });
        held.pop();
        assert_eq!(counted(&mut held, false), 0);
    }
}
