//! Replicated time and the date follow from the log, and time runs no faster than real time.
//!
//! The comparison with real time has no tolerance. The batch of a deposed leader counts from the
//! start of the first higher campaign. The comparison begins again if new quorums continue with a
//! lower ballot.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{Batch, ClusterEntry};
use paxos_core::{AcceptorMessage, Ballot, Envelope, Message, Slot, Time, Value};

use super::dates::Announcements;
use super::memberships::Memberships;

/// What each slot counts towards a regular snapshot, in addition to the bytes of its value.
const SLOT_BYTES: u64 = 16;

/// What the log determines after one slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// Replicated time.
    pub time: Time,
    /// The date, once a leader has announced one.
    pub date: Option<Duration>,
    /// The highest stamp.
    pub stamp: Time,
    /// The slot of the last batch, and the ballot that stamped it.
    pub last_batch: (Slot, Ballot),
    stamped_at: Option<Time>,
    /// The size of the log since the switch to framework version 2; `None` before it.
    pub log_bytes: Option<u64>,
}

/// A model of replicated time, which it compares with real time.
///
/// A leader stamps a batch with a chosen stamp plus the time since it has learned that one. So from
/// any batch on, replicated time advances by at most the real time since that batch was stamped.
/// The batch of a deposed leader counts from the first higher campaign: a clock runs from there.
#[derive(Debug, Default)]
pub struct Timeline {
    moments: Vec<Moment>,
    newest_leader: Ballot,
    /// Whether the quorums have changed since the last batch. Ballots may then begin again.
    has_new_quorums: bool,
    /// The last announced date plus the replicated time since then.
    running_date: Option<Duration>,
    announcements: Announcements,
    /// The real time at which each campaign began, and at which each batch was stamped.
    campaigns: BTreeMap<Ballot, Time>,
    stamped: BTreeMap<(Slot, Ballot), Time>,
    /// The most by which replicated time has lagged real time, and the slot.
    lag: (Duration, Slot),
    late_batches: u64,
}

impl Timeline {
    /// A role sends a message at this real time.
    pub fn sent(&mut self, now: Time, envelope: &Envelope) {
        match &envelope.message {
            Message::Acceptor(AcceptorMessage::Prepare { ballot, .. }) => {
                self.campaigns.entry(*ballot).or_insert(now);
            }
            // A leader sends each proposal to its own node too.
            Message::Acceptor(AcceptorMessage::Accept {
                slot,
                value: Value::Commands(batch),
                ..
            }) if envelope.from == envelope.to => {
                self.stamped.entry((*slot, batch.by)).or_insert(now);
            }
            _ => {}
        }
    }

    /// The real time at which the batch of an applied slot was stamped.
    pub fn stamped_at(&self, slot: Slot) -> Option<Time> {
        self.after(slot).filter(|moment| moment.last_batch.0 == slot)?.stamped_at
    }

    /// The first slot that no node has applied.
    pub fn next(&self) -> Slot {
        Slot::FIRST.plus(self.moments.len() as u64)
    }

    /// The moment after a slot that a node has applied.
    pub fn after(&self, slot: Slot) -> Option<Moment> {
        self.moments.get(slot.0.checked_sub(Slot::FIRST.0)? as usize).copied()
    }

    /// The moment after all applied slots.
    pub fn last(&self) -> Moment {
        self.moments.last().copied().unwrap_or_default()
    }

    /// Whether a batch was proposed for a slot that no node has applied.
    pub fn has_open_batches(&self) -> bool {
        self.stamped.last_key_value().is_some_and(|((slot, _), _)| *slot >= self.next())
    }

    /// The number of late batches that had the highest stamp so far.
    pub fn late_batches(&self) -> u64 {
        self.late_batches
    }

    /// The announcements of the date so far.
    pub fn announcements(&self) -> &Announcements {
        &self.announcements
    }

    /// The first node applies the next slot.
    pub fn extend(&mut self, value: &Value, memberships: &Memberships) {
        let mut moment = self.last();
        if let Value::Commands(batch) = value {
            self.advance(&mut moment, batch);
        }
        moment.log_bytes = moment.log_bytes.map(|bytes| bytes + value.size() as u64 + SLOT_BYTES);
        let slot = self.next();
        self.has_new_quorums |= memberships.at(slot).quorums != memberships.at(slot.next()).quorums;
        self.moments.push(moment);
    }

    /// Compares replicated time with real time. All clocks must be accurate.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_pace(&self, now: Time) -> Result<(), String> {
        let (lag, since) = self.lag;
        match self.last().time.after(lag).since(now) {
            Duration::ZERO => Ok(()),
            gain => Err(format!("time: replicated time has gained {gain:?} since {since}")),
        }
    }

    /// Checks a snapshot of the new slots from `first` to `last`. If the log passes a multiple of
    /// `interval` in them, the snapshot must end at such a slot. Otherwise no peer can compare it.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn check_snapshot(&self, first: Slot, last: Slot, interval: u64) -> Result<(), String> {
        let passed =
            |slot| self.after(slot).and_then(|state| state.log_bytes).unwrap_or(0) / interval;
        let passes_from = |slot: Slot| passed(last) > passed(Slot(slot.0 - 1));
        if passes_from(first) && !passes_from(last) {
            Err(format!("snapshots: the one of {first} to {last} skips a regular slot"))
        } else {
            Ok(())
        }
    }

    fn advance(&mut self, moment: &mut Moment, batch: &Batch) {
        let mut step = batch.stamp.since(moment.stamp);
        moment.stamp = moment.stamp.max(batch.stamp);
        moment.last_batch = (self.next(), batch.by);
        moment.stamped_at = self.stamped.get(&moment.last_batch).copied();
        let entry = ClusterEntry::decode(&batch.bytes);
        let announced = match &entry {
            Some(entry) => entry.announcement().map(|announcement| announcement.date),
            _ => None,
        };
        // An announcement switches the version before its own slot, and an upgrade after it.
        let has_new_rules = moment.log_bytes.is_some() || announced.is_some();
        moment.log_bytes = moment.log_bytes.or(entry.map(|_| 0));
        if std::mem::take(&mut self.has_new_quorums) && batch.by < self.newest_leader {
            // Excluded: time that is gained across new quorums with a lower ballot. That leader may
            // be a deposed one, so the comparison with real time begins again.
            self.newest_leader = batch.by;
            self.lag = Default::default();
            step = Duration::ZERO;
        }
        if batch.by < self.newest_leader {
            self.late_batches += u64::from(!step.is_zero());
        } else {
            moment.time = moment.time.after(step);
            let running = self.running_date.map(|date| date + step);
            if let Some(announced) = announced {
                self.announcements.applied(batch.by, announced, running);
            }
            self.running_date = announced.or(running);
            moment.date = moment.date.max(self.running_date);
        }
        // Excluded: the pace of time in framework version 1. A late batch does advance the time
        // there, and its slots must replay as they ran.
        if has_new_rules {
            self.newest_leader = self.newest_leader.max(batch.by);
            self.record_lag(moment.time, batch.by);
        }
    }

    fn record_lag(&mut self, time: Time, by: Ballot) {
        let slot = self.next();
        let Some(stamped) = self.stamped.remove(&(slot, by)) else { return };
        let higher = self.campaigns.range(by..).filter(|(ballot, _)| **ballot != by);
        let counts_from = higher.map(|(_, began)| *began).fold(stamped, Time::min);
        self.lag = self.lag.max((counts_from.since(time), slot));
    }
}
