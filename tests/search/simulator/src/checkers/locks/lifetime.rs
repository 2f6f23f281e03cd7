//! The times between which a lock session must expire. They are equal in versions 1 and 2 of the
//! service, and after a renewal.

use std::time::Duration;

use lock::SessionTimes;
use paxos_core::Time;

/// The first version in which changes of leader extend a session only up to a limit.
const BOUNDED_SINCE: u32 = 3;

/// The service may fail to count this much at the end of each leadership, however short it was.
const LOSS_PER_LEADER: Duration = Duration::from_millis(10);

/// The limits of a session, in replicated time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lifetime {
    /// The end of the time that renewals have granted.
    granted: Time,
    /// The same, with the time that the client gets to find a new leader.
    earliest: Time,
    /// The longest span of the session, after the last renewal or change of leader.
    latest: Time,
    /// Twice the ttl after the last renewal, in time with a leader.
    bound: Time,
    longest_span: Duration,
    /// Whether the old rules applied to its last renewal or change of leader.
    has_old_rules: bool,
}

impl Lifetime {
    /// The session must not expire before this time.
    pub(super) fn earliest(&self) -> Time {
        self.earliest
    }

    /// The session must have expired at this time.
    pub(super) fn latest(&self) -> Time {
        self.latest.min(self.bound)
    }

    /// No renewal takes back time that an earlier one has granted.
    pub(super) fn renew(&mut self, now: Time, times: SessionTimes, version: u32) {
        self.granted = self.granted.max(now.after(span(times)));
        self.earliest = self.granted;
        self.has_old_rules = version < BOUNDED_SINCE;
        self.latest = self.latest.max(self.granted);
        let ttl = if version < BOUNDED_SINCE { span(times) } else { times.ttl };
        self.bound = self.bound.max(now.after(2 * ttl));
        self.longest_span = self.longest_span.max(span(times));
    }

    /// The first batch of another leader has advanced replicated time by `jump`, to `now`. The
    /// clocks of two leaders can differ, so that time must not count.
    pub(super) fn on_leader_change(
        &mut self,
        now: Time,
        jump: Duration,
        times: SessionTimes,
        version: u32,
    ) {
        if version < BOUNDED_SINCE {
            return self.renew(now, times, version);
        }
        self.granted = self.granted.after(jump);
        let extended = self.granted.after((times.ttl * 7 / 4).saturating_sub(span(times)));
        self.earliest = now.after(span(times)).clamp(self.granted, extended);
        self.latest = now.after(self.longest_span);
        self.bound = self.bound.after(jump + LOSS_PER_LEADER);
        // The switch of the framework starts no ticks, so the age of the session may begin here.
        if std::mem::take(&mut self.has_old_rules) {
            self.bound = self.bound.max(now.after(2 * self.longest_span));
        }
    }
}

fn span(SessionTimes { ttl, grace }: SessionTimes) -> Duration {
    ttl + ttl * 5 / 100 + grace
}
