//! A proposal that waits for a slot. Meanwhile, commands expire and an announced date advances.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::ids::{Ballot, Time};
use crate::base::version::VersionEnvelope;
use crate::protocol::entry::ClusterEntry::{self, Announce, AnnounceWithSeed};
use crate::protocol::value::{Proposal, Value};

/// A batch that has waited this long for a slot is refused, and its sender decides again. In a
/// suspended process, it could otherwise outlast the idempotency keys of its commands.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct WaitingProposal {
    pub(super) ticket: u64,
    pub(super) proposal: Proposal,
    /// When it began to wait, if that is known.
    pub(super) since: Option<Time>,
}

impl WaitingProposal {
    pub(super) fn has_waited_too_long(&self, now: Time) -> bool {
        self.since.unwrap_or_default().after(QUEUE_TIME_MAX) <= now
    }

    /// Entries of the framework have no keys and need no date, so they can wait for any time.
    pub(super) fn has_commands(&self) -> bool {
        let Proposal::Commands(bytes) = &self.proposal else { return false };
        VersionEnvelope::split(bytes).is_none()
    }

    pub(super) fn is_empty_batch(&self) -> bool {
        matches!(&self.proposal, Proposal::Commands(bytes) if bytes.is_empty())
    }

    pub(super) fn is_announcement(&self) -> bool {
        self.entry().is_some_and(|entry| entry.announcement().is_some())
    }

    /// The value for a slot that is free at `now`. Replicas count the date from the stamp of its
    /// announcement, so the announced date advances by the wait.
    pub(super) fn into_value(mut self, now: Time, stamp: Time, by: Ballot) -> Value {
        if let Some(since) = self.since
            && let Some(mut entry) = self.entry()
            && let Announce(announced) | AnnounceWithSeed(announced, _) = &mut entry
        {
            announced.date = announced.date.saturating_add(now.since(since));
            self.proposal = Proposal::Commands(entry.encode());
        }
        self.proposal.stamped(stamp, by)
    }

    fn entry(&self) -> Option<ClusterEntry> {
        let Proposal::Commands(bytes) = &self.proposal else { return None };
        ClusterEntry::decode(bytes)
    }
}
