//! A follower without readers applies its slots in groups. Waking its thread for each slot costs
//! more than short commands do, and no caller waits for their results here.

use std::thread;
use std::time::Duration;

use super::ApplyActor;

/// For this long the next slots gather in the mailbox. A first reader can wait as long.
const GATHER_TIME: Duration = Duration::from_millis(4);

/// Timers run only when the mailbox is empty, so a pause is left out after this many.
const PAUSES_MAX: u32 = 8;

/// After a query or a request for events, each slot is applied at once for this long.
const READERS_STAY: Duration = Duration::from_secs(60);

impl ApplyActor {
    /// Only an actor with a thread of its own may pause.
    pub(crate) fn with_own_thread(mut self, has_own_thread: bool) -> Self {
        self.gathers_from = has_own_thread.then(|| self.router.clock.now());
        self
    }

    pub(super) fn expect_readers(&mut self) {
        if let Some(from) = &mut self.gathers_from {
            *from = self.router.clock.now().after(READERS_STAY);
        }
    }

    /// A timer of the actor would not help: each message would still wake the thread.
    pub(super) fn gather_slots(&mut self) {
        let router = &self.router;
        let gathers = router.backpressure.apply_queue().bytes() == 0
            && router.upkeep.status().leader.is_some_and(|leader| leader.node != router.me)
            && self.gathers_from.is_some_and(|from| from <= router.clock.now());
        if !gathers {
            return;
        }
        if self.pauses == PAUSES_MAX {
            self.pauses = 0;
        } else {
            self.pauses += 1;
            thread::sleep(GATHER_TIME);
        }
    }
}
