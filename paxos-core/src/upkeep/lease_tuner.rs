//! Decides when a leader changes the length of leases to suit its network.

use std::time::Duration;

use super::allowance::Allowance;
use crate::base::ids::Time;
use crate::cluster::lease_setting::{LeaseChange, LeaseSetting};
use crate::cluster::measurements::LinkMeasurement;

/// Measured lengths are multiples of this number of milliseconds.
const STEP_MS: u64 = 50;

/// The lease grows once it was too short for this long.
const GROW_AFTER: Duration = Duration::from_secs(1);

/// The lease shrinks once it was too long for this long.
const SHRINK_AFTER: Duration = Duration::from_secs(10);

/// After this many changes in a short time, the lease shrinks only as far as one change per day
/// allows. It can always grow. Each change begins an epoch, and a snapshot keeps only a limited
/// number of those. So a link that is slow for a minute in each hour must not use them up.
const CHANGES_AT_ONCE: u32 = 8;

/// The part of a node that finds [`LeaseChange::Measured`].
#[derive(Clone, Debug)]
pub struct LeaseTuner {
    initial: Duration,
    trend: Option<Trend>,
    /// The length in the last proposal.
    proposed: Option<Duration>,
    allowance: Allowance,
}

/// Consecutive measurements that all ask for a change in the same direction.
#[derive(Clone, Copy, Debug)]
struct Trend {
    since: Time,
    grows: bool,
    /// The length with the smallest change among them, so that a peak has no effect.
    length: Duration,
}

impl LeaseTuner {
    /// The longest lease that follows from measurements.
    pub const MAX: Duration = Duration::from_secs(2);

    /// The tuner of a cluster that was created with this lease. Measurements never lead to a
    /// shorter one, nor to leases in a cluster that was created without.
    pub fn new(initial: Duration) -> Self {
        let growth_steps = Self::MAX.as_millis() as u64 / STEP_MS;
        let allowance = Allowance::new(CHANGES_AT_ONCE, growth_steps as u32);
        LeaseTuner { initial, trend: None, proposed: None, allowance }
    }

    /// The lease for a leader with this round trip to a quorum. One round trip has passed when the
    /// grant arrives, one covers a lost packet, and one covers the time to the next renewal.
    pub fn length_for(round_trip: Duration) -> Duration {
        let millis = round_trip.saturating_mul(3).min(Self::MAX).as_millis() as u64;
        Duration::from_millis(millis.next_multiple_of(STEP_MS))
    }

    /// The change to propose, if one is due. The driver calls this with each measurement. `quorum`
    /// is `Measurements::to_quorum` while the node leads a cluster of
    /// [`FrameworkVersion::V2`](crate::FrameworkVersion::V2), and otherwise `None`.
    pub fn propose(
        &mut self,
        now: Time,
        setting: LeaseSetting,
        quorum: Option<LinkMeasurement>,
    ) -> Option<LeaseChange> {
        let previous = self.trend.take();
        if setting.is_fixed || self.initial.is_zero() {
            return None;
        }
        let link = quorum?;
        // On a near link, long round trips come from a busy processor.
        let round_trip = if link.is_far() { link.round_trip } else { Duration::ZERO };
        let length = Self::length_for(round_trip).max(self.initial);
        let current = setting.length.unwrap_or(self.initial);
        let grows = length > current;
        let shrinks = length < current && (length <= current / 3 * 2 || length == self.initial);
        // The repeat of a lost proposal is no further change.
        let may_shrink = self.allowance.has_room(now) || self.proposed == Some(length);
        if !(grows || (shrinks && may_shrink)) {
            return None;
        }
        let mut trend = previous.filter(|trend| trend.grows == grows).unwrap_or(Trend {
            since: now,
            grows,
            length,
        });
        trend.length = if grows { trend.length.min(length) } else { trend.length.max(length) };
        if now.since(trend.since) < if grows { GROW_AFTER } else { SHRINK_AFTER } {
            self.trend = Some(trend);
            return None;
        }
        if self.proposed.replace(trend.length) != Some(trend.length) {
            self.allowance.spend(now);
        }
        Some(LeaseChange::Measured(trend.length))
    }
}
