//! Follows a log without its service: the date of each slot, and the hash of all values.

use std::borrow::Cow;
use std::time::Duration;

use super::clock::StampOffsets;
use super::snapshot::Snapshot;
use super::value_hash::hash_after;
use crate::base::ids::{Ballot, Slot, Time};
use crate::cluster::membership::Configurations;
use crate::legacy::converted_backups::original_value;
use crate::protocol::entry::{BatchContent, ClusterEntry};
use crate::protocol::lineage::Lineage;
use crate::protocol::value::Value;
use crate::service::state_machine::RestoreError;

/// A position in the log after a snapshot.
///
/// Invariant: its date and hash equal those of a replica that has applied the same values.
#[derive(Clone, Debug)]
pub struct LogCursor {
    next: Slot,
    configurations: Configurations,
    has_dates_and_hashes: bool,
    stamp: Time,
    offsets: StampOffsets,
    hash: u64,
    /// `None` after a snapshot from before the switch to version 3.
    pub(super) lineage: Option<Lineage>,
}

/// The clocks of a cluster at its last batch.
#[derive(Clone, Copy, Debug)]
pub struct LogClocks {
    /// Replicated time. It follows monotonic clocks, and lacks outages.
    pub time: Time,
    /// The median of the wall clocks, as last announced. Unlike the date, it can decrease.
    pub wall: Option<Duration>,
    /// The newest leader that has stamped a batch.
    pub leader: Ballot,
}

impl LogClocks {
    /// The clocks at the position of a cursor.
    pub fn at(LogCursor { offsets, stamp, .. }: &LogCursor) -> Self {
        LogClocks {
            time: offsets.time(*stamp),
            wall: offsets.clock(*stamp),
            leader: offsets.newest_leader(),
        }
    }
}

impl LogCursor {
    /// The position at the end of a snapshot.
    ///
    /// # Errors
    /// [`RestoreError`] if the bytes are not a valid snapshot.
    pub fn after_snapshot(bytes: &[u8]) -> Result<Self, RestoreError> {
        let snapshot = Snapshot::decode(bytes)?;
        Ok(LogCursor {
            next: snapshot.next,
            configurations: snapshot.configurations,
            has_dates_and_hashes: snapshot.framework.has_dates_and_hashes(),
            stamp: snapshot.time,
            offsets: snapshot.extension.offsets,
            hash: snapshot.extension.values,
            lineage: snapshot.lineage.map(Cow::into_owned),
        })
    }

    /// The slot of the next value.
    pub fn next_slot(&self) -> Slot {
        self.next
    }

    /// See [`Replica::date`](super::Replica::date).
    pub fn date(&self) -> Option<Duration> {
        self.offsets.date()
    }

    /// See [`LogDigest::values`](crate::protocol::digests::LogDigest::values).
    pub fn values_hash(&self) -> u64 {
        self.hash
    }

    /// Passes the value of the next slot.
    pub fn advance(&mut self, value: &Value) {
        let slot = self.next;
        match value {
            Value::Noop => {}
            Value::Reconfigure(change) => {
                if let Ok(changed) = self.configurations.changed(slot, change) {
                    self.configurations = changed;
                }
            }
            Value::Commands(batch) => {
                let (date, switches) = match batch.content() {
                    BatchContent::Entry(ClusterEntry::Migrated(_))
                    | BatchContent::Tick
                    | BatchContent::Commands(_) => (None, false),
                    BatchContent::Entry(entry) => {
                        let date = entry.announcement().map(|announced| announced.date);
                        (date, entry.since().has_dates_and_hashes())
                    }
                };
                if self.has_dates_and_hashes || date.is_some() {
                    self.offsets.on_batch(self.stamp, batch, date);
                }
                self.stamp = self.stamp.max(batch.stamp);
                self.has_dates_and_hashes |= switches;
            }
        }
        self.next = slot.next();
        if let Some(lineage) = &mut self.lineage {
            lineage.push(&original_value(value));
        }
        if self.has_dates_and_hashes {
            self.hash = hash_after(self.hash, value);
            self.offsets.on_slot(slot, &self.configurations);
        }
    }

    /// The version of the service in the next slot of a cursor.
    pub fn service_version(&self) -> u32 {
        self.configurations.at(self.next).service_version
    }
}
