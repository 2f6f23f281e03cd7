//! What a node reports about the scheduled messages and the effects of its replica.

use std::time::Duration;

use paxos_core::internal::{PENDING_BYTES_MAX, PendingSummary};
use serde::{Deserialize, Serialize};

/// An entry that has waited for this long is a finding.
const WAIT_MAX: Duration = Duration::from_mins(15);

/// The scheduled messages and the effects in the outboxes. `pending list` shows each of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PendingStatus {
    /// The messages that wait for their deadline.
    pub messages: u64,
    /// The effects that wait for their delivery.
    pub effects: u64,
    /// The messages that are due, but suspended after a drop.
    pub suspended: u64,
    /// The methods whose messages are suspended.
    pub suspended_methods: u64,
    /// The messages and effects that have failed for good.
    pub dead: u64,
    /// What all of them count towards the limit of 256 MiB.
    pub bytes: u64,
    /// Whether the outboxes wait for an operator, because the cluster comes from a backup.
    pub is_paused: bool,
    /// For how many seconds the oldest effect has waited, or the oldest message has been due.
    pub longest_wait_s: u64,
}

impl PendingStatus {
    /// The status at this date. `declares_outboxes` says whether the program knows of any.
    #[doc(hidden)]
    pub fn new(summary: &PendingSummary, date: Duration, declares_outboxes: bool) -> Self {
        let longest_wait = summary.waits_since.map(|since| date.saturating_sub(since));
        PendingStatus {
            messages: summary.messages,
            effects: summary.effects,
            suspended: summary.suspended,
            suspended_methods: summary.suspended_methods,
            dead: summary.dead,
            bytes: summary.bytes,
            // Every restored cluster is paused, but most services have nothing to deliver.
            is_paused: summary.is_paused && (declares_outboxes || summary.effects > 0),
            longest_wait_s: longest_wait.unwrap_or_default().as_secs(),
        }
    }

    /// What needs an operator, each with its remedy.
    #[doc(hidden)]
    pub fn problems(&self) -> Vec<String> {
        let PendingStatus { effects, suspended, dead, bytes, longest_wait_s, .. } = *self;
        let mut problems = Vec::new();
        if self.is_paused {
            problems.push(format!(
                "the cluster comes from a backup, so its outboxes deliver nothing (waiting \
                 effects: {effects}). If it replaces the old cluster, run `pending resume outboxes`"
            ));
        } else if longest_wait_s >= WAIT_MAX.as_secs() {
            problems.push(format!(
                "an effect or a due message has waited for {} minutes: see `pending list`, and the \
                 log of the leader. Each outbox needs a handler",
                longest_wait_s / 60
            ));
        }
        if self.suspended_methods > 0 {
            problems.push(format!(
                "the scheduled messages of a method are suspended, because the cluster has dropped \
                 one (due messages: {suspended}): correct the service, and run `pending resume \
                 messages`"
            ));
        }
        if dead > 0 {
            problems.push(format!(
                "messages or effects have failed for good (dead entries: {dead}): see `pending \
                 list --dead`, and then `pending retry` or `pending discard`"
            ));
        }
        if bytes >= PENDING_BYTES_MAX / 2 {
            problems.push(format!(
                "scheduled messages and effects take {} of {} MiB, and at that limit the leader \
                 refuses commands that add data: see `pending list`",
                bytes >> 20,
                PENDING_BYTES_MAX >> 20
            ));
        }
        problems
    }
}
