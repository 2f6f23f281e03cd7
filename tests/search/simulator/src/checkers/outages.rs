//! A planned step or a slow disk stops commands only briefly, whichever nodes are down.

use std::time::Duration;

use paxos_core::{Slot, Time};

/// What a step may add to the fault: a transfer that is abandoned after 1 s, and an election.
const ALLOWANCE: Duration = Duration::from_millis(1500);

/// Checks the time after one step, in which clients send commands all the time.
#[derive(Debug)]
pub struct Outage {
    step: &'static str,
    fault: Duration,
    /// The first slot that no leader has applied, and since when.
    next: Slot,
    since: Time,
}

impl Outage {
    /// A step begins at `now`. Its fault explains an outage of `fault`.
    pub fn new(step: &'static str, fault: Duration, now: Time, next: Slot) -> Self {
        Outage { step, fault, next, since: now }
    }

    /// The longest time without an applied command.
    pub fn limit(&self) -> Duration {
        self.fault + ALLOWANCE
    }

    /// The leader has applied the slots below `next`.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn observe(&mut self, now: Time, next: Slot) -> Result<(), String> {
        if next > self.next {
            self.next = next;
            self.since = now;
        }
        match now.since(self.since) {
            waited if waited <= self.limit() => Ok(()),
            waited => Err(format!("outages: no command runs for {waited:?} after {}", self.step)),
        }
    }
}
