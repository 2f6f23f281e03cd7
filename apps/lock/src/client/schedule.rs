//! When a held lock must be renewed, and when it counts as lost.

use std::time::Duration;

use paxos_actors::Time;

use crate::client::{PAUSE, RENEWALS};
use crate::machine::session_times::SessionTimes;

/// The renewal schedule of a held lock, in time of the holder's clock. All times are arguments.
///
/// Invariant: a renewal counts from the moment it was sent, not from the arrival of its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RenewalSchedule {
    times: SessionTimes,
    /// When the last acknowledged renewal was sent.
    acknowledged: Time,
    /// When to send the next renewal.
    next: Time,
}

/// The next action of the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RenewalStep {
    /// Do nothing for this long.
    Wait(Duration),
    /// Send a renewal. It must be acknowledged within this time.
    Renew(Duration),
    /// Stop all work under the lock: no renewal was acknowledged for ttl minus grace.
    Stop,
}

impl RenewalSchedule {
    /// The schedule of a session. Its last acknowledged renewal was sent at `sent`.
    pub(crate) fn new(times: SessionTimes, sent: Time) -> RenewalSchedule {
        let mut schedule = RenewalSchedule { times, acknowledged: sent, next: sent };
        schedule.acknowledge(sent);
        schedule
    }

    /// The action that is due at `now`.
    pub(crate) fn next_step(&self, now: Time) -> RenewalStep {
        let left = self.acknowledged.after(self.safe_period()).since(now);
        match self.next.since(now) {
            _ if left.is_zero() => RenewalStep::Stop,
            Duration::ZERO => RenewalStep::Renew(left),
            wait => RenewalStep::Wait(wait.min(left)),
        }
    }

    /// The service acknowledged the renewal that was sent at `sent`.
    pub(crate) fn acknowledge(&mut self, sent: Time) {
        self.acknowledged = self.acknowledged.max(sent);
        self.next = self.acknowledged.after(self.safe_period() / RENEWALS);
    }

    /// A renewal failed. The next attempt follows after a short pause.
    pub(crate) fn failed(&mut self, now: Time) {
        self.next = now.after(PAUSE);
    }

    /// Time left until the end of the ttl.
    pub(crate) fn left(&self, now: Time) -> Duration {
        self.acknowledged.after(self.times.ttl).since(now)
    }

    /// How long after a renewal the holder may keep working: ttl minus grace.
    fn safe_period(&self) -> Duration {
        self.times.ttl.saturating_sub(self.times.grace)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const START: Time = Time(7_000_000);

    fn times(ttl: u64, grace: u64) -> SessionTimes {
        let ttl = Duration::from_millis(ttl);
        let grace = Duration::from_millis(grace);
        SessionTimes { ttl, grace }.checked().unwrap()
    }

    fn all_times() -> [SessionTimes; 6] {
        [(10_000, 3_000), (10_000, 0), (3_000, 2_000), (10_000, 9_000), (500, 499), (9_000, 6_000)]
            .map(|(ttl, grace)| times(ttl, grace))
    }

    #[test]
    fn a_lock_with_acknowledged_renewals_is_kept_for_any_grace_period() {
        for times in all_times() {
            let mut schedule = RenewalSchedule::new(times, START);
            let mut now = START;
            let mut renewals = 0;
            while now < START.after(times.ttl * 10) {
                match schedule.next_step(now) {
                    RenewalStep::Wait(wait) => now = now.after(wait),
                    RenewalStep::Renew(within) => {
                        let sent = now;
                        now = now.after(within / 2);
                        schedule.acknowledge(sent);
                        renewals += 1;
                    }
                    RenewalStep::Stop => panic!("{times:?}: lost after {:?}", now.since(START)),
                }
            }
            assert!(renewals >= 10, "{times:?}: {renewals} renewals");
        }
    }

    #[test]
    fn one_failed_renewal_leaves_time_for_another() {
        for times in all_times().into_iter().filter(|times| times.ttl - times.grace > 2 * PAUSE) {
            let mut schedule = RenewalSchedule::new(times, START);
            let RenewalStep::Wait(wait) = schedule.next_step(START) else { panic!("{times:?}") };
            let now = START.after(wait);
            assert_matches!(schedule.next_step(now), RenewalStep::Renew(_), "{times:?}");
            schedule.failed(now);
            let RenewalStep::Wait(wait) = schedule.next_step(now) else { panic!("{times:?}") };
            assert_matches!(
                schedule.next_step(now.after(wait)),
                RenewalStep::Renew(_),
                "{times:?}"
            );
        }
    }

    #[test]
    fn without_acknowledgements_the_holder_stops_at_ttl_minus_grace() {
        for times in all_times() {
            let mut schedule = RenewalSchedule::new(times, START);
            let mut now = START;
            loop {
                match schedule.next_step(now) {
                    RenewalStep::Wait(wait) => now = now.after(wait),
                    RenewalStep::Renew(within) => {
                        now = now.after(within.min(PAUSE));
                        schedule.failed(now);
                    }
                    RenewalStep::Stop => break,
                }
            }
            assert_eq!(now, START.after(times.ttl - times.grace), "{times:?}");
            assert_eq!(schedule.left(now), times.grace, "{times:?}");
            assert_eq!(schedule.left(now.after(times.grace)), Duration::ZERO, "{times:?}");
        }
    }

    #[test]
    fn a_late_acknowledgement_counts_from_the_time_the_renewal_was_sent() {
        let mut schedule = RenewalSchedule::new(times(10_000, 3_000), START);
        let sent = START.after(Duration::from_secs(3));
        schedule.acknowledge(sent);
        schedule.acknowledge(START);
        assert_eq!(schedule.left(sent), Duration::from_secs(10));
        assert_eq!(schedule.next_step(sent.after(Duration::from_secs(7))), RenewalStep::Stop);
    }
}
