//! Limits the log entries that a steady leader proposes by its own decision.

use std::time::Duration;

use crate::base::ids::Time;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A number of entries at once, and then one per day. Each entry begins an epoch, and a
/// [`Lineage`](crate::protocol::lineage::Lineage) must cover ten years.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    burst: u32,
    overdraft: u32,
    /// When the whole burst is available again.
    full_at: Time,
}

impl Allowance {
    /// Some entries cannot wait for the allowance. Up to `overdraft` of them delay later ones.
    pub(super) fn new(burst: u32, overdraft: u32) -> Self {
        Allowance { burst, overdraft, full_at: Time(0) }
    }

    pub(super) fn has_room(&self, now: Time) -> bool {
        self.full_at.since(now) + DAY <= DAY * self.burst
    }

    /// Counts an entry, even if there is no room for it.
    pub(super) fn spend(&mut self, now: Time) {
        let latest = now.after(DAY * (self.burst + self.overdraft));
        self.full_at = self.full_at.max(now).after(DAY).min(latest);
    }
}
