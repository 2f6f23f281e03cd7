//! The rules that determine when a session expires.
//!
//! In versions 1 and 2, each change of leader renews every session, so a dead session can last
//! forever. Version 3 has three rules:
//!
//! 1. A session ages only between two steps of the service under one leader. So no difference
//!    between the clocks of two leaders ends it early.
//! 2. A change of leader gives a session its whole span again, but only up to an age of 1.75 ttl.
//!    Its client needs that time to find the new leader.
//! 3. The time between the last step of a leader and its end is lost. Ticks keep the loss below a
//!    tenth of the ttl for the first leader, and a sixteenth of its time for each later one.
//!
//! A dead session therefore expires within (1.75 × 17/16 + 0.1) ttl, or 1.96 ttl, of time with a
//! leader. That time begins with the first batch of each leader, which must last for 16 ticks. A
//! tick takes at least 2 ms, and the time to choose its batch.
//!
//! No safe rule covers all shorter leaders. A leader that fails before its second batch is accepted
//! leaves the same log as one that fails at once. A rule that counts time for the first would count
//! it for the second too, and a series of those would end the session of a live holder early.

use std::time::Duration;

use paxos_actors::Time;

use crate::machine::session_times::SessionTimes;

/// The first version of the service with these rules. They also need version 3 of the framework.
pub(crate) const BOUNDED_SINCE: u32 = 3;

/// The shortest time between two ticks.
const TICK_MIN: Duration = Duration::from_millis(2);
/// The least number of ticks within the ttl of each session.
const TICKS_PER_TTL: u32 = 10;
/// The time between two ticks is at most the time since the change of leader, divided by this.
const TICKS_PER_LEADERSHIP: u32 = 16;
/// While a timer is set, the leader stamps the log at each multiple of this.
const STAMP_INTERVAL: Duration = Duration::from_secs(1);

/// The rules of expiry in one step of the service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expiry {
    /// Replicated time.
    pub(crate) now: Time,
    /// The last change of leader, in replicated time.
    pub(crate) leader_since: Time,
    /// Whether the rules of version 3 apply.
    pub(crate) is_bounded: bool,
}

impl Expiry {
    /// The end of the time that a renewal grants now.
    pub(crate) fn end_of_renewal(self, times: SessionTimes) -> Time {
        let span = times.span();
        self.now.after(if self.is_bounded { span.min(age_max(times)) } else { span })
    }

    /// The latest time for the next tick while a session with this ttl is open. Versions 1 and 2
    /// have no ticks.
    pub(crate) fn next_tick(self, ttl: Duration) -> Option<Time> {
        let led = self.now.since(self.leader_since);
        let step = (led / TICKS_PER_LEADERSHIP).min(ttl / TICKS_PER_TTL).max(TICK_MIN);
        let Time(at) = self.now.after(step);
        // A tick that coincides with a regular stamp needs no batch of its own.
        let early = if step < STAMP_INTERVAL { 0 } else { at % STAMP_INTERVAL.as_micros() as u64 };
        self.is_bounded.then_some(Time(at - early))
    }
}

/// When a session expires if its renewals have granted the time until `granted`.
///
/// The result equals `granted` in versions 1 and 2, which have renewed the session at
/// `leader_since`. So all versions share this function and the format of the state.
pub(crate) fn deadline(times: SessionTimes, granted: Time, leader_since: Time) -> Time {
    let span = times.span();
    let latest = granted.after(age_max(times).saturating_sub(span));
    leader_since.after(span).clamp(granted, latest)
}

/// The age at which a session expires, however often the leader has changed.
fn age_max(times: SessionTimes) -> Duration {
    times.ttl.saturating_add(times.ttl / 4 * 3)
}
