//! The empty batch that shows which members sync and learn new slots.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use paxos_core::{LocalMessage, Proposal, Slot, Time};

use super::leader_evidence::LeaderEvidence;
use super::{LAG_MIN, PACES, REPEAT_INTERVAL};

/// The probe for one change. Its copies share a ticket, and each gets its own slot.
#[derive(Debug)]
pub(super) struct ChangeProbe {
    ticket: u64,
    began: Time,
    repeat_at: Time,
    /// The times and slots of the copies that still count.
    slots: VecDeque<(Time, Slot)>,
    since: Time,
    took: Option<Duration>,
}

impl ChangeProbe {
    pub(super) fn new(now: Time, ticket: u64) -> Self {
        let slots = VecDeque::new();
        ChangeProbe { ticket, began: now, repeat_at: now, slots, since: now, took: None }
    }

    pub(super) fn ticket(&self) -> u64 {
        self.ticket
    }

    pub(super) fn began(&self) -> Time {
        self.began
    }

    /// Links must have worked since this time.
    pub(super) fn since(&self) -> Time {
        self.since
    }

    /// Members must report this slot.
    pub(super) fn slot(&self) -> Option<Slot> {
        self.slots.front().map(|(_, slot)| *slot)
    }

    /// The time until the first copy was applied here.
    pub(super) fn took(&self) -> Option<Duration> {
        self.took
    }

    /// The proposal of a further copy, if one is due.
    pub(super) fn next_copy(&mut self, now: Time) -> Option<LocalMessage> {
        if now < self.repeat_at {
            return None;
        }
        self.repeat_at = now.after(REPEAT_INTERVAL);
        let proposal = Proposal::Commands(Bytes::new());
        Some(LocalMessage::Propose { ticket: self.ticket, proposal })
    }

    pub(super) fn add_slot(&mut self, now: Time, slot: Slot) {
        self.slots.push_back((now, slot));
    }

    /// Records when the first copy is applied, and drops those that all members should have by now.
    pub(super) fn update(&mut self, now: Time, evidence: &LeaderEvidence) {
        let is_applied =
            |copy: Option<&(Time, Slot)>| copy.is_some_and(|(_, slot)| *slot < evidence.next);
        if self.took.is_none() && is_applied(self.slots.front()) {
            self.took = Some(now.since(self.began));
        }
        let lag_max = self.lag_max(evidence);
        while is_applied(self.slots.get(1)) && self.slots[0].0.after(lag_max) <= now {
            self.since = self.slots[0].0;
            self.slots.pop_front();
        }
    }

    /// An idle cluster has not measured its pace recently, so the probe counts too.
    pub(super) fn pace(&self, evidence: &LeaderEvidence) -> Duration {
        evidence.pace.max(self.took.unwrap_or_default())
    }

    pub(super) fn lag_max(&self, evidence: &LeaderEvidence) -> Duration {
        LAG_MIN.max(PACES * self.pace(evidence))
    }
}
