//! Tells the leader when the replica needs a batch, although no client sends a command.

use std::time::Duration;

use super::Replica;
use super::overdue::OverdueTimer;
use crate::base::ids::Time;
use crate::protocol::local::LocalMessage;
use crate::service::state_machine::StateMachine;

/// While the service has a timer, the leader stamps the log at least this often. A new leader
/// continues from the last stamp, so this limits the time that a change of leader loses.
const TICK: Duration = Duration::from_secs(1);

impl<S: StateMachine> Replica<S> {
    /// The message that reports the next deadline to the proposer of this node. `None` if the
    /// deadline has not changed since the last report and has not passed. A driver calls this each
    /// time that it has applied slots. A timer that is stuck gets only one batch per second.
    pub fn report_deadline(&mut self) -> Option<LocalMessage> {
        self.report(self.next_batch_at())
    }

    /// Like [`Replica::report_deadline`]. While the service has a timer, it also asks for a batch
    /// every second, so that a change of leader delays the timer by at most 1 s and the outage.
    pub fn report_deadline_or_tick(&mut self) -> Option<LocalMessage> {
        let has_timer = self.machine.next_deadline().is_some() || self.pending.waits_for_time();
        let tick = has_timer.then(|| self.next_tick());
        self.report(self.next_batch_at().into_iter().chain(tick).min())
    }

    fn next_batch_at(&self) -> Option<Time> {
        if OverdueTimer::of(self).is_some_and(|timer| timer.is_stuck()) {
            self.own_deadlines().chain([self.next_tick()]).min()
        } else {
            self.next_deadline()
        }
    }

    fn next_tick(&self) -> Time {
        // With whole seconds, the report changes once per second and not with every batch.
        let now = self.time().0;
        let tick = TICK.as_micros() as u64;
        Time(now - now % tick).after(TICK)
    }

    fn report(&mut self, deadline: Option<Time>) -> Option<LocalMessage> {
        // A restored cluster has no date while it forms, and its timers must not run without one.
        if self.extension.first_number > 0 && self.date().is_none() {
            return None;
        }
        let at = deadline.map(|deadline| self.extension.offsets.stamp(deadline));
        let passed = at.is_some_and(|at| at <= self.stamp);
        let is_new = passed || self.reported_deadline != Some(at);
        self.reported_deadline = Some(at);
        if self.has_run_most_messages && self.next_message_at().is_some_and(|at| at <= self.time())
        {
            return Some(LocalMessage::ServiceBacklog { next: self.next });
        }
        is_new.then_some(LocalMessage::ServiceDeadline { next: self.next, at })
    }

    /// The earliest replicated time at which an unused session expires, a full table of keys gets
    /// room, a message is due, or the state machine has a deadline. If no batch is proposed by
    /// then, the leader must propose one without commands.
    pub fn next_deadline(&self) -> Option<Time> {
        self.own_deadlines().chain(self.machine.next_deadline()).min()
    }

    fn own_deadlines(&self) -> impl Iterator<Item = Time> {
        let idle = self.configurations.at(self.next).sessions.idle;
        let deadlines =
            [self.sessions.next_deadline(idle), self.keys.next_deadline(), self.next_message_at()];
        deadlines.into_iter().flatten()
    }
}
