//! Batches without commands. State machines measure time by the stamps of the batches that they
//! apply. If a timer of the state machine is due and no commands arrive, the leader proposes a
//! batch without commands. Its stamp advances the time.

use std::time::Duration;

use bytes::Bytes;

use super::{NextTimer, Proposer};
use crate::base::ids::{Slot, Time};
use crate::protocol::value::{Batch, Value};
use crate::roles::proposer::leader_state::LeaderState;

/// The interval between early batches is the time since the election, divided by this.
const EARLY_BATCHES: u32 = 32;
const EARLY_INTERVAL_MIN: Duration = Duration::from_millis(1);

impl Proposer {
    /// Lets the interval between batches without commands begin at 1 ms after an election, and grow
    /// to [`empty_batch_interval`](super::ProposerOptions::empty_batch_interval). The time after
    /// the last batch of a leader is lost, and could otherwise be most of a short leadership.
    #[must_use]
    pub(crate) fn with_early_batches(self) -> Self {
        Proposer { has_early_batches: true, ..self }
    }

    /// The replica has applied the slots below `next`, and its next timer is due at `at`.
    ///
    /// If ticks begin or end, two reports have the same `next`. Their order is unknown, so the
    /// leader proposes a batch for each of them.
    pub(super) fn on_service_deadline(&mut self, next: Slot, at: Option<Time>) {
        if next > self.due.next {
            self.due = NextTimer { next, at, latest: at };
        } else if next == self.due.next {
            self.due.at = self.due.at.into_iter().chain(at).min();
            self.due.latest = self.due.latest.max(at);
        }
    }

    /// The replica has applied the slots below `next`, and needs a further batch at once.
    pub(super) fn on_service_backlog(&mut self, now: Time, next: Slot) {
        self.on_service_deadline(next, Some(Time(0)));
        if let Some(leadership) = &mut self.leadership {
            leadership.empty_after = leadership.empty_after.min(now);
        }
    }

    /// When the leader must propose a batch without commands, by its local clock. `None` if no
    /// timer is set, or if a batch with a late enough stamp is already proposed.
    pub(super) fn timed_batch_at(&self, leadership: &LeaderState) -> Option<Time> {
        let is_proposed = |at: &Time| {
            leadership.stamped.is_some_and(|(slot, stamp)| slot >= self.due.next && stamp >= *at)
        };
        let at = self.due.at.into_iter().chain(self.due.latest).find(|at| !is_proposed(at))?;
        if !leadership.ready || leadership.empty_wanted {
            return None;
        }
        Some(leadership.local_time_of(at).max(leadership.empty_after).max(leadership.paused_until))
    }

    /// Requests a batch without commands if one is due. Returns whether it did.
    pub(super) fn schedule_timed_batch(&mut self, now: Time) -> bool {
        let due = self.leadership.as_ref().and_then(|leadership| self.timed_batch_at(leadership));
        if due.is_none_or(|due| now < due) {
            return false;
        }
        let Some(leadership) = &mut self.leadership else { return false };
        leadership.empty_wanted = true;
        let mut interval = self.options.empty_batch_interval;
        if self.has_early_batches {
            let (_, elected) = leadership.clock;
            interval = interval.min((now.since(elected) / EARLY_BATCHES).max(EARLY_INTERVAL_MIN));
        }
        leadership.empty_after = now.after(interval);
        true
    }
}

impl LeaderState {
    /// The batch without commands, if one was requested.
    pub(super) fn empty_batch(&mut self, now: Time) -> Option<Value> {
        let stamp = self.stamp(now);
        let by = self.ballot;
        let bytes = Bytes::new();
        let wanted = std::mem::take(&mut self.empty_wanted) && now >= self.paused_until;
        wanted.then_some(Value::Commands(Batch { stamp, by, bytes }))
    }
}
