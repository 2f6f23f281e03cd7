//! What a replica tells [`Upkeep`](super::Upkeep). It may run on another thread, so one report
//! covers many slots.

use std::time::Duration;

use crate::base::ids::{Ballot, Slot, Time};
use crate::base::version::FrameworkVersion;
use crate::cluster::lease_setting::LeaseSetting;
use crate::protocol::digests::LogDigest;
use crate::protocol::value::Value;
use crate::service::pending::table::PendingSummary;
use crate::service::replica::fencing::FencingNumber;
use crate::service::replica::{AcceptedEncodings, Replica};
use crate::service::state_machine::StateMachine;

/// The replicated settings after some slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicaSummary {
    /// The first slot that is not applied.
    pub next: Slot,
    /// See [`Replica::framework_version`].
    pub framework: FrameworkVersion,
    /// See [`Replica::lease`].
    pub lease: LeaseSetting,
    /// See `Replica::accepted_encodings`.
    pub encodings: AcceptedEncodings,
    /// See [`Replica::date`].
    pub date: Option<Duration>,
    /// See [`Replica::pending_summary`].
    pub pending: PendingSummary,
    /// The highest stamp of a batch.
    pub(super) stamp: Time,
    pub(super) fencing: FencingNumber,
}

impl ReplicaSummary {
    /// The summary of a replica.
    pub fn of<S: StateMachine>(replica: &Replica<S>) -> Self {
        ReplicaSummary {
            next: replica.next(),
            framework: replica.framework_version(),
            lease: replica.lease(),
            encodings: replica.accepted_encodings(),
            date: replica.date(),
            pending: replica.pending_summary(),
            stamp: replica.highest_stamp(),
            fencing: replica.fencing,
        }
    }
}

/// Collects the slots that a replica has applied since its last report.
#[derive(Clone, Debug, Default)]
pub struct AppliedSlots {
    pub(super) restored: Option<LogDigest>,
    pub(super) digests: Vec<LogDigest>,
    /// The first batch of each run of batches with the same ballot.
    pub(super) batches: Vec<(Ballot, Slot)>,
}

impl AppliedSlots {
    /// A report is due after this many slots at the latest.
    const SLOTS_MAX: usize = 1024;

    /// The replica has applied a slot, and has this digest now.
    #[inline]
    pub fn add(&mut self, slot: Slot, value: &Value, digest: LogDigest) {
        self.digests.push(digest);
        if let Value::Commands(batch) = value
            && self.batches.last().is_none_or(|(by, _)| *by != batch.by)
        {
            self.batches.push((batch.by, slot));
        }
    }

    /// A snapshot with this digest has replaced the replica.
    pub fn restored(&mut self, digest: LogDigest) {
        self.restored = Some(digest);
        self.digests.clear();
    }

    /// Whether the report must not wait any longer.
    pub fn is_full(&self) -> bool {
        self.digests.len() >= Self::SLOTS_MAX
    }

    /// Takes the slots for a report.
    pub fn report(&mut self, summary: ReplicaSummary) -> Box<ReplicaReport> {
        Box::new(ReplicaReport { slots: std::mem::take(self), summary })
    }
}

/// The result of [`AppliedSlots::report`].
#[derive(Clone, Debug)]
pub struct ReplicaReport {
    pub(super) slots: AppliedSlots,
    /// The replica after these slots.
    pub summary: ReplicaSummary,
}
