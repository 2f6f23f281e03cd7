//! The commands that wait to be proposed: small ones, and large ones that must not delay them.

use std::time::Duration;

use paxos_core::Time;

use super::fair_queue::FairQueue;
use super::pending::{AdmissionKind, Pending};

/// After a batch of large commands, the next one waits this many times as long as the batch took.
const PAUSE_FACTOR: u32 = 24;

/// The maximum pause. Large commands proceed even if the disk is slow.
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// While the relayed large commands without a response have this many bytes, no other large one is
/// relayed. Small ones would have to wait for it.
const RELAYED_LARGE_MAX: usize = 1 << 20;

/// After a small command, clients have this time to send the next one before large ones proceed.
const SMALL_GAP: Duration = Duration::from_millis(5);

/// Commands that wait to be proposed.
///
/// The log processes its slots in order, and a command of 1 MB takes as long as thousands of small
/// ones. While there are small commands, only one batch of large ones is in flight, and a pause
/// follows it. So the large ones use about 4 % of the time, or more if the disk is slow. Without
/// small commands, there is no such limit.
#[derive(Debug, Default)]
pub(super) struct CommandQueue {
    small: FairQueue,
    large: FairQueue,
    /// Until this time, clients are expected to send more small commands.
    small_until: Time,
    /// The end of the pause of the large commands.
    paused_until: Time,
    /// How long the last large commands took from their proposal or relay to their outcome.
    last_large_commit: Option<Duration>,
    /// The shorter of the last two such times, until [`Self::take_late`] has used it.
    large_commit: Option<Duration>,
}

impl CommandQueue {
    fn queue_for(&mut self, pending: &Pending) -> &mut FairQueue {
        if pending.is_large_command() { &mut self.large } else { &mut self.small }
    }

    /// Adds a command.
    pub(super) fn push_back(&mut self, pending: Pending) {
        self.queue_for(&pending).push_back(pending);
    }

    /// Returns a command to the front of the queue.
    pub(super) fn push_front(&mut self, pending: Pending) {
        self.queue_for(&pending).push_front(pending);
    }

    /// The queue with the next command to propose; `None` if there is none, or only a large one
    /// that must wait. The arguments say whether small and large commands are in flight.
    pub(super) fn next(
        &mut self,
        now: Time,
        small_in_flight: bool,
        large_in_flight: bool,
    ) -> Option<&mut FairQueue> {
        if small_in_flight || !self.small.is_empty() {
            self.small_until = now.after(SMALL_GAP);
        }
        let must_wait = now < self.small_until && (large_in_flight || now < self.paused_until);
        if !must_wait && !self.large.is_empty() {
            return Some(&mut self.large);
        }
        (!self.small.is_empty()).then_some(&mut self.small)
    }

    /// A batch was applied, this long after it was proposed.
    pub(super) fn applied(&mut self, now: Time, large: bool, took: Duration) {
        if large {
            self.paused_until = now.after((took * PAUSE_FACTOR).min(PAUSE_MAX));
            self.record_large_commit(took);
        } else {
            self.small_until = now.after(SMALL_GAP);
        }
    }

    /// A large command has its outcome. One slow commit does not show that the next ones are slow.
    pub(super) fn record_large_commit(&mut self, took: Duration) {
        self.large_commit = self.last_large_commit.replace(took).map(|before| before.min(took));
    }

    /// Takes the commands of the overflow that have less than two commit times left. They would use
    /// the log, and expire there with an unknown outcome.
    pub(super) fn take_late(&mut self, now: Time) -> Vec<Pending> {
        let Some(took) = self.large_commit.take() else { return Vec::new() };
        let needed = now.after(2 * took);
        let is_late = |pending: &Pending| {
            pending.admission == AdmissionKind::Overflow && pending.deadline < needed
        };
        if self.large.iter().any(is_late) { self.large.remove(is_late) } else { Vec::new() }
    }

    /// Takes the commands to relay: all small ones, and large ones within the limit.
    /// `bytes_in_flight` returns the size of the relayed large ones without a response.
    pub(super) fn take_for_relay(
        &mut self,
        bytes_in_flight: impl FnOnce() -> usize,
    ) -> Vec<Pending> {
        let mut taken = self.small.remove(|_| true);
        if self.large.is_empty() {
            return taken;
        }
        let mut bytes = bytes_in_flight();
        while bytes < RELAYED_LARGE_MAX
            && let Some(pending) = self.large.pop_front()
        {
            bytes += pending.call.size();
            taken.push(pending);
        }
        taken
    }

    /// Removes all commands that match.
    pub(super) fn remove(&mut self, selected: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut removed = self.small.remove(&selected);
        removed.extend(self.large.remove(&selected));
        removed
    }

    /// All commands, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.small.iter().chain(self.large.iter())
    }
}
