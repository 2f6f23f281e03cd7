//! The entries that the cluster itself adds to its log, and what else a batch can contain.
//!
//! A new variant goes to the end and names its version in `since`. A released one never changes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::seed::Seed;
use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::cluster::lease_setting::LeaseChange;
use crate::legacy::migrated::MigratedBatch;
use crate::protocol::announcement::Announcement;
use crate::protocol::drops::DropEntry;
use crate::protocol::key_limits::KeyLimitsChange;
use crate::protocol::value::{Batch, Value};

/// What the bytes of a batch are.
#[derive(Debug)]
pub enum BatchContent<'a> {
    /// Nothing: the batch only advances replicated time.
    Tick,
    /// The encoded operations of clients. An entry of a later version fails to decode as those.
    Commands(&'a [u8]),
    /// An entry of the cluster.
    Entry(ClusterEntry),
}

impl Batch {
    /// What its bytes are.
    pub fn content(&self) -> BatchContent<'_> {
        match ClusterEntry::decode(&self.bytes) {
            Some(entry) => BatchContent::Entry(entry),
            None if self.bytes.is_empty() => BatchContent::Tick,
            None => BatchContent::Commands(&self.bytes),
        }
    }
}

/// An entry of the log. It takes the place of the commands in a `Batch`, so the roles and the log
/// on disk treat it like any other value. A replica that does not support it stops before its slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterEntry {
    /// From the next slot on, the cluster runs at least this version.
    Upgrade(FrameworkVersion),
    /// A batch from a log of data format 2. Only a migration creates this entry.
    Migrated(MigratedBatch),
    /// The date and the types for the next commands. A leader proposes it only if the cluster
    /// requires [`FrameworkVersion::V2`], so it also switches the log to that version.
    Announce(Announcement),
    /// A change of the length of leases. It switches the log like `Announce`.
    Lease(LeaseChange),
    /// A change of the limits on idempotency keys. It switches the log like `Announce`.
    KeyLimits(KeyLimitsChange),
    /// About commands that fail on every replica. Replicas read it ahead of its slot.
    Drops(DropEntry),
    /// Like `Announce`, with a new seed for the random bytes of the service. A leader proposes it
    /// instead if the cluster requires [`FrameworkVersion::V5`], and so switches the log to that.
    AnnounceWithSeed(Announcement, Seed),
    /// After this slot, every running replica hashes its live state for its peers.
    Compare,
}

impl ClusterEntry {
    /// The first version that can apply this entry.
    pub fn since(&self) -> FrameworkVersion {
        match self {
            Self::Upgrade(version) => *version,
            Self::AnnounceWithSeed(..) | Self::Compare => FrameworkVersion::V5,
            Self::Drops(_) => FrameworkVersion::V4,
            Self::Migrated(_) | Self::Announce(_) | Self::Lease(_) | Self::KeyLimits(_) => {
                FrameworkVersion::V2
            }
        }
    }

    /// The announcement in this entry, with or without a seed.
    pub fn announcement(&self) -> Option<&Announcement> {
        match self {
            Self::Announce(announced) | Self::AnnounceWithSeed(announced, _) => Some(announced),
            _ => None,
        }
    }

    /// The entry that a value is, if this program supports it.
    pub fn of(value: &Value) -> Option<Self> {
        let Value::Commands(batch) = value else { return None };
        Self::decode(&batch.bytes)
    }

    /// The bytes for a batch.
    pub fn encode(&self) -> Bytes {
        let bytes = postcard::to_stdvec(&VersionEnvelope::new(self.since(), self));
        bytes.expect("plain data always encodes").into()
    }

    /// Decodes the bytes of a batch; `None` if they are no entry that this program supports.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let VersionEnvelope { version, body } = VersionEnvelope::split(bytes)?;
        let (entry, rest) = postcard::take_from_bytes::<Self>(body).ok()?;
        let is_supported = version <= FrameworkVersion::LATEST && version == entry.since();
        (is_supported && rest.is_empty()).then_some(entry)
    }
}
