//! Finds a timer that fires for ever.

use paxos_core::internal::{ContentHash, Replica};
use paxos_core::{StateMachine, Time, Value};

use crate::finding::{Finding, FindingKind};
use crate::json::{json_of_state, shown};
use crate::values::hash;

/// The deadline and the state before a batch without commands.
pub(super) struct PendingTimer {
    deadline: Time,
    state: ContentHash,
}

impl PendingTimer {
    pub(super) fn before<S: StateMachine>(
        value: &Value,
        replica: &Replica<S>,
    ) -> Result<Option<Self>, Finding> {
        match (value, replica.machine().next_deadline()) {
            (Value::Commands(batch), Some(deadline)) if batch.bytes.is_empty() => {
                Ok(Some(PendingTimer { deadline, state: hash(replica.machine())? }))
            }
            _ => Ok(None),
        }
    }

    /// Checks that a due timer has changed its deadline or the state.
    pub(super) fn check<S: StateMachine>(self, replica: &mut Replica<S>) -> Result<(), Finding> {
        let state = replica.machine();
        let is_still_due =
            self.deadline <= replica.time() && state.next_deadline() == Some(self.deadline);
        // Excluded: a deadline that stays while the state changes. `on_timer` can do its work in
        // several calls.
        if !is_still_due || hash(state)? != self.state {
            return Ok(());
        }
        let problem = format!(
            "`on_timer` has changed nothing, so its deadline stays in the past.\n  state: {}\n\
             An idle cluster would write batches for ever. Move or clear the deadline there.",
            shown(&json_of_state(replica))
        );
        Err(Finding::new(FindingKind::NoProgress, problem))
    }
}
