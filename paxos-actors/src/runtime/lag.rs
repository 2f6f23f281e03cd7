//! For how long a replica has been behind its leader. A number of slots would depend on the load.

use std::time::Duration;

use paxos_core::{Slot, Time};

/// A replica that has missed more slots in a long absence is far behind. A former leader has heard
/// no leader either, but lacks only a few.
const MISSED_SLOTS_MAX: u64 = 100;

/// Follows one chosen slot at a time, until the replica has applied it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    /// The leader's first slot that was not chosen, and when it reported that.
    awaited: Option<(Slot, Time)>,
    /// How long the previous slot took. After a start or a silence of the leader this is unknown,
    /// and counts as [`Lag::NOTABLE`].
    previous: Duration,
    heard_at: Option<Time>,
    /// The slot that ends a large gap after a start or a long absence.
    missed: Option<Slot>,
}

impl Lag {
    /// From this lag on, a replica is not up to date.
    pub(crate) const NOTABLE: Duration = Duration::from_secs(2);

    /// From this lag on, a replica cannot serve.
    pub(crate) const FAR: Duration = Duration::from_secs(10);

    /// A heartbeat of the leader has arrived. Both slots are the first ones that are missing.
    pub(crate) fn on_heartbeat(&mut self, now: Time, chosen: Slot, applied: Slot) {
        let was_absent = self.heard_at.is_none_or(|at| now.since(at) >= Self::FAR);
        if was_absent && chosen > applied.plus(MISSED_SLOTS_MAX) {
            self.missed = Some(chosen);
        }
        let was_silent = self.heard_at.replace(now).is_none_or(|at| now.since(at) >= Self::NOTABLE);
        self.previous = match self.awaited {
            Some((slot, _)) if applied < slot => return,
            Some((_, since)) if !was_silent => now.since(since),
            _ => Self::NOTABLE,
        };
        self.awaited = Some((chosen, now));
    }

    /// Whether a replica is too far behind to serve.
    pub(crate) fn is_far(&self, now: Time, applied: Slot) -> bool {
        self.missed.is_some_and(|slot| applied < slot) || self.at(now, applied) >= Self::FAR
    }

    /// The lag of a replica that has applied the slots below this one.
    pub(crate) fn at(&self, now: Time, applied: Slot) -> Duration {
        let missing = self.awaited.filter(|(slot, _)| applied < *slot);
        missing.map_or(Duration::ZERO, |(_, since)| now.since(since).max(self.previous))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lag in seconds after each heartbeat: its second, the chosen and the applied slots.
    fn lags<const N: usize>(heartbeats: [(u64, u64, u64); N]) -> [u64; N] {
        let mut lag = Lag::default();
        heartbeats.map(|(second, chosen, applied)| {
            let now = Time(second * 1_000_000);
            lag.on_heartbeat(now, Slot(chosen), Slot(applied));
            lag.at(now, Slot(applied)).as_secs()
        })
    }

    #[test]
    fn a_replica_lags_until_it_applies_a_slot_in_time() {
        let catching_up = [(0, 50, 1), (1, 60, 2), (2, 70, 3), (3, 80, 50), (4, 9000, 80)];
        assert_eq!(lags(catching_up), [2, 2, 2, 3, 1]);
    }

    #[test]
    fn after_a_silence_only_a_replica_that_has_missed_slots_lags() {
        assert_eq!(lags([(0, 5, 5), (60, 5, 5), (120, 9, 5), (121, 9, 9)]), [0, 0, 2, 0]);
    }

    #[test]
    fn a_large_gap_is_far_at_once_only_after_an_absence() {
        let mut lag = Lag::default();
        for (second, chosen, applied, is_far) in [
            (0, 500, 1, true),
            (1, 600, 499, true),
            (2, 900, 500, false),
            (60, 905, 900, false),
            (120, 2000, 905, true),
        ] {
            let now = Time(second * 1_000_000);
            lag.on_heartbeat(now, Slot(chosen), Slot(applied));
            assert_eq!(lag.is_far(now, Slot(applied)), is_far, "second {second}");
        }
    }
}
