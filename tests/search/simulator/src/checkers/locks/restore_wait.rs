//! The times between which the wait after a restore must end.

use std::time::Duration;

use paxos_core::Time;

/// The shortest wait. No simulated session has a longer ttl.
const WAIT: Duration = Duration::from_secs(10);

/// The service may fail to count this much at the end of each leadership.
const LOSS_PER_LEADER: Duration = Duration::from_secs(1);

/// The limits of a wait, in replicated time.
#[derive(Clone, Copy, Debug)]
pub(super) struct RestoreWait {
    /// No lock may be granted before this time.
    pub(super) earliest: Time,
    /// The wait must be over at this time.
    pub(super) latest: Time,
}

impl RestoreWait {
    pub(super) fn begin(now: Time) -> Self {
        RestoreWait { earliest: now.after(WAIT), latest: now.after(WAIT) }
    }

    /// The first batch of another leader has advanced replicated time by `jump`. The clocks of two
    /// leaders can differ, so that time must not count. A wait that may be over stays so.
    pub(super) fn on_leader_change(&mut self, before: Time, jump: Duration) {
        if before < self.earliest {
            self.earliest = self.earliest.after(jump);
        }
        self.latest = self.latest.after(jump + LOSS_PER_LEADER);
    }
}
