//! Finds a command of an actor in memory that changes the state, and then returns `Err`.
//!
//! A store would roll such a change back, but in memory that would take a copy of the state for
//! each command. Callers expect an `Err` to have no effect, and only this check verifies it.

use bytes::Bytes;
use paxos_core::internal::{
    Applied, Commands, ContentHash, Operation, Outcome, Replica, Undecodable,
};
use paxos_core::{StateMachine, Value};

use crate::finding::{Finding, FindingKind};
use crate::json::shown;
use crate::values::{self, CallResult};

/// Each command pays for hashing this many bytes of the state. A larger state is compared around
/// fewer commands, so that a test which fills it does not take quadratic time.
const BYTES_PER_COMMAND: usize = 64 << 10;

/// The size of the state is measured again after this many compared slots.
const SLOTS_PER_MEASUREMENT: usize = 64;

/// Compares the state before and after commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ErrorCheck {
    /// The slots until the next one that is compared.
    skipped: usize,
    /// The same number directly after a compared slot.
    pause: usize,
    compared: usize,
}

impl ErrorCheck {
    /// Applies the next slot. Also returns the finding of one of its commands.
    pub(crate) fn apply<S: StateMachine>(
        &mut self,
        replica: &mut Replica<S>,
        value: &Value,
    ) -> Result<(Applied, Option<Finding>), Undecodable> {
        let slot = replica.next();
        if !self.is_due(replica) {
            return Ok((replica.apply(slot, value)?, None));
        }
        let mut before = None;
        let mut changed = Vec::new();
        let applied = replica.apply_watched(slot, value, &mut |state, index| {
            let hash = ContentHash::of_value(state).ok();
            match (index, before.take()) {
                (Some(index), _) => before = Some((index, hash)),
                (None, Some((index, old))) if old != hash => changed.push(index as usize),
                (None, _) => {}
            }
        })?;
        // A scheduled message has no outcome, and no caller who could rely on its error. With a
        // key, `on_session_end` has run too, and may have made the change.
        changed.retain(|index| *index < applied.outcomes.len() && !has_key(value, *index));
        let mut outcomes = changed.iter().map(|index| &applied.outcomes[*index]);
        let finding = outcomes.find_map(finding_of::<S>);
        Ok((applied, finding))
    }

    fn is_due<S: StateMachine>(&mut self, replica: &mut Replica<S>) -> bool {
        if S::ACTOR.is_none() || replica.external_state().is_some() {
            return false;
        }
        if self.skipped > 0 {
            self.skipped -= 1;
            return false;
        }
        if self.compared.is_multiple_of(SLOTS_PER_MEASUREMENT) {
            self.pause = replica.machine().snapshot(S::VERSION).len() / BYTES_PER_COMMAND;
        }
        self.compared += 1;
        self.skipped = self.pause;
        true
    }
}

fn has_key(value: &Value, index: usize) -> bool {
    let Value::Commands(batch) = value else { return false };
    Commands::<Bytes>::decode(&batch.bytes).is_some_and(|commands| {
        matches!(commands.entries[index].operation, Operation::RunOnce { .. })
    })
}

fn finding_of<S: StateMachine>(outcome: &Outcome) -> Option<Finding> {
    let Outcome::Replied(reply) = outcome else { return None };
    let Ok(CallResult::Done(reply)) = values::result::<S, S::Reply>("reply", reply) else {
        return None;
    };
    S::ACTOR?.is_error(&reply).then(|| {
        let problem = format!(
            "A command has changed the state, and then returned an error: {}\nIts caller believes \
             that it had no effect. Check all conditions before the first change.",
            shown(&reply)
        );
        Finding::new(FindingKind::Invariant, problem)
    })
}
