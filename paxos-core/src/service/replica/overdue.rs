//! A deadline that stays in the past although `on_timer` runs.
//!
//! A timer may do its work in portions, so it is *stuck* only if a call has changed nothing.
//!
//! Invariant: this is not part of the replicated state. It decides only when the leader proposes
//! a batch, and never what a batch does.

use std::time::Duration;

use super::Replica;
use crate::base::ids::Time;
use crate::service::state_machine::{Context, StateMachine};
use crate::service::state_stream::hash_if_small;

/// A timer is first checked when it has been overdue for this long, and then whenever that time
/// has doubled.
const FIRST_CHECK: Duration = Duration::from_secs(10);

/// A larger state in memory is not checked, because commands wait while it is encoded.
const CHECKED_BYTES_MAX: usize = 8 << 20;

/// A series of calls of `on_timer` that have not moved the deadline forward.
#[derive(Clone, Copy, Debug)]
pub struct OverdueTimer {
    deadline: Time,
    first_call: Time,
    last_call: Time,
    next_check: Time,
    /// What the last call has added to the digest.
    writes: u64,
    is_stuck: bool,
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

    /// Whether the call of the last check has changed nothing.
    pub fn is_stuck(&self) -> bool {
        self.is_stuck
    }

    fn begin(deadline: Time, now: Time) -> Self {
        OverdueTimer {
            deadline,
            first_call: now,
            last_call: now,
            next_check: now.after(FIRST_CHECK),
            writes: 0,
            is_stuck: false,
        }
    }
}

impl<S: StateMachine> Replica<S> {
    /// Calls `on_timer` for the deadline `due`, and returns the next deadline.
    pub(super) fn call_timer(&mut self, context: &mut Context<'_>, due: Time) -> Option<Time> {
        let now = self.time();
        let series = self.overdue.take().filter(|timer| due <= timer.deadline);
        let mut timer = series.unwrap_or_else(|| OverdueTimer::begin(due, now));
        let is_checked = now >= timer.next_check;
        let state_before = if is_checked { self.hash_of_state() } else { None };
        let digest_before = context.digest;

        self.machine.on_timer(context);
        let next = self.machine.next_deadline()?;
        if next > due {
            return Some(next);
        }

        // A call that repeats the writes of the previous one changes nothing in a ready store.
        let writes = context.digest.wrapping_sub(digest_before);
        if writes != timer.writes {
            timer.is_stuck = false;
        } else if is_checked {
            timer.is_stuck = S::DIGESTS_ALL_WRITES
                || (state_before.is_some() && state_before == self.hash_of_state());
        }
        if is_checked {
            timer.next_check = now.after(now.since(timer.first_call));
        }
        self.overdue = Some(OverdueTimer { deadline: next, last_call: now, writes, ..timer });
        Some(next)
    }

    /// `None` for a large state, and for one that serde may not see completely.
    fn hash_of_state(&mut self) -> Option<u64> {
        if self.machine.external_state().is_some() || !S::has_default_snapshots() {
            return None;
        }
        hash_if_small(&self.machine, CHECKED_BYTES_MAX)
    }
}
