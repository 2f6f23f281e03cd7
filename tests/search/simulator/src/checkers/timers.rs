//! A timer of the service is late by at most the outages plus 1 s per change of leader.
//!
//! A new leader continues from the last stamp in the log, so it loses the time since that stamp.
//! Two rules limit that loss. While a leader could have a batch chosen, it stamps one within 1 s or
//! when the timer is due. And that stamp contains all the time that the leader has waited. Both are
//! measured by the clock of the leader, so they hold with any clock.

use std::time::Duration;

use paxos_core::internal::Batch;
use paxos_core::{Ballot, Slot, Time};

/// The longest wait of an idle leader while the service has a timer.
pub const WAIT_MAX: Duration = Duration::from_secs(1);

/// A leader that has applied all chosen slots, has nothing in flight, and is free to propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdleLeader {
    /// Its ballot.
    pub ballot: Ballot,
    /// The first free slot.
    pub next: Slot,
    /// The highest stamp in the log.
    pub stamp: Time,
    /// The time after which it must propose a batch.
    pub wait_max: Duration,
}

/// Checks the proposer of one process.
#[derive(Debug, Default)]
pub struct Timers {
    /// The idle leader, and since when it is known to be idle.
    idle: Option<(IdleLeader, Time)>,
}

impl Timers {
    /// The proposer has done all that is due at `now`, and is still idle.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn idle(&mut self, now: Time, leader: IdleLeader) -> Result<(), String> {
        self.idle.take_if(|(known, _)| *known != leader);
        let (_, since) = self.idle.get_or_insert((leader, now));
        let waited = now.since(*since);
        if waited <= leader.wait_max {
            return Ok(());
        }
        Err(format!("timers: a timer is set, but {} stamps nothing for {waited:?}", leader.ballot))
    }

    /// The proposer sends a batch at `now`.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn proposed(&mut self, now: Time, slot: Slot, batch: &Batch) -> Result<(), String> {
        let idle =
            self.idle.take().filter(|(idle, _)| idle.next == slot && idle.ballot == batch.by);
        let Some((leader, since)) = idle else { return Ok(()) };
        match leader.stamp.after(now.since(since)).since(batch.stamp) {
            Duration::ZERO => Ok(()),
            lost => Err(format!("timers: the stamp of {} for {slot} lacks {lost:?}", batch.by)),
        }
    }
}
