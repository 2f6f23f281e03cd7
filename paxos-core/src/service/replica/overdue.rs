//! A deadline that stays in the past although `on_timer` runs.
//!
//! Invariant: this is no part of the replicated state. It decides only when the leader proposes a
//! batch, and never what a batch does.

use std::time::Duration;

use super::Replica;
use crate::base::ids::Time;
use crate::service::state_machine::StateMachine;

/// A timer is stuck if it has been overdue for this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// A timer that still publishes or writes may do its work in portions, so it keeps its pace longer.
const PORTIONS_TIME_MAX: Duration = Duration::from_secs(300);

/// A series of calls of `on_timer` that have not moved the deadline forward.
#[derive(Clone, Copy, Debug)]
pub struct OverdueTimer {
    deadline: Time,
    first_call: Time,
    last_call: Time,
    /// Whether the last call has published an event or added to the digest.
    has_effects: bool,
}

impl OverdueTimer {
    /// The series of a replica, unless a command has moved its deadline since.
    pub fn of<S: StateMachine>(replica: &Replica<S>) -> Option<Self> {
        let timer = replica.overdue?;
        (replica.machine.next_deadline()? <= timer.deadline).then_some(timer)
    }

    /// The replicated time between the first call and the last one.
    pub fn duration(&self) -> Duration {
        self.last_call.since(self.first_call)
    }

    /// Whether the node should report the timer.
    pub fn is_stuck(&self) -> bool {
        self.duration() >= STUCK_AFTER
    }

    /// Continues the series of the previous batch, or begins one.
    pub(super) fn after_call(
        previous: Option<Self>,
        deadline: Time,
        now: Time,
        has_effects: bool,
    ) -> Self {
        let first_call = match previous {
            Some(previous) if deadline <= previous.deadline => previous.first_call,
            _ => now,
        };
        OverdueTimer { deadline, first_call, last_call: now, has_effects }
    }

    /// Whether the next call can wait for a tick.
    pub(super) fn is_slowed(&self) -> bool {
        if self.has_effects { self.duration() >= PORTIONS_TIME_MAX } else { self.is_stuck() }
    }
}
