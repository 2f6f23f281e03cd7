//! The layout of a replica's snapshot in each version of the framework.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use super::clock::StampOffsets;
use super::fencing::FencingNumber;
use super::recent_batches::RecentBatches;
use crate::base::ids::{Ballot, Slot, Time};
use crate::base::seed::Seed;
use crate::base::version::{FrameworkVersion, VersionEnvelope};
use crate::cluster::lease_setting::LeaseSetting;
use crate::cluster::membership::Configurations;
use crate::encoding::layout::TypeLayout;
use crate::legacy::keyed_replies::KeyedReplies;
use crate::protocol::announcement::ServiceTypes;
use crate::protocol::lineage::Lineage;
use crate::service::batch::encode;
use crate::service::drop_history::DropHistory;
use crate::service::key_table::KeyTable;
use crate::service::pending::table::StoredPending;
use crate::service::sessions::Sessions;
use crate::service::state_machine::RestoreError;

/// The name of the service that has written a snapshot, and the version in whose form the state is
/// encoded.
///
/// # Errors
/// [`RestoreError`] if the bytes are not a valid snapshot.
pub fn service_of_snapshot(bytes: &[u8]) -> Result<(String, u32), RestoreError> {
    let snapshot = Snapshot::decode(bytes)?;
    let membership = snapshot.configurations.at(snapshot.next);
    Ok((membership.service.clone(), membership.service_version))
}

/// Converts a snapshot into the initial state of another cluster, which starts with the membership
/// `genesis`. Also returns the first slot after the snapshot. That cluster uses the numbers of the
/// old one again; [`Replica::begin_cluster`](super::Replica::begin_cluster) does not.
///
/// # Errors
/// [`RestoreError`] if the bytes are not a valid snapshot.
pub fn snapshot_for_new_cluster(
    bytes: &[u8],
    genesis: Configurations,
) -> Result<(Slot, Bytes), RestoreError> {
    let mut snapshot = Snapshot::decode(bytes)?;
    snapshot.configurations = genesis;
    snapshot.extension.offsets.forget_leaders();
    snapshot.extension.lease = LeaseSetting::default();
    snapshot.recent = RecentBatches::default();
    snapshot.drops = Cow::default();
    snapshot.seed = None;
    snapshot.fencing.forget_owner();
    Ok((snapshot.next, snapshot.encode()))
}

/// The whole snapshot, from [`Replica::snapshot_beside_journal`] and the journal at that time.
///
/// # Errors
/// [`RestoreError`] if either is invalid.
///
/// [`Replica::snapshot_beside_journal`]: super::Replica::snapshot_beside_journal
pub fn snapshot_with_journal(bytes: &[u8], journal: &[u8]) -> Result<Bytes, RestoreError> {
    let mut snapshot = Snapshot::decode(bytes)?;
    let applied = snapshot.pending.to_mut().apply_journal(journal);
    applied.map_err(|error| RestoreError(error.to_string()))?;
    Ok(snapshot.encode())
}

/// The encoded form of a replica. It borrows the state of the state machine, which may be large.
#[derive(Serialize, Deserialize)]
pub(super) struct Snapshot<'a> {
    pub(super) next: Slot,
    pub(super) time: Time,
    pub(super) leader: Ballot,
    pub(super) sessions: Cow<'a, Sessions>,
    pub(super) keyed_replies: Cow<'a, KeyedReplies>,
    pub(super) configurations: Configurations,
    #[serde(borrow, serialize_with = "as_bytes")]
    pub(super) machine: &'a [u8],
    #[serde(skip, default = "first_version")]
    pub(super) framework: FrameworkVersion,
    #[serde(skip)]
    pub(super) extension: ReplicaExtension,
    /// The layout of a compact `machine`, if it is known. It follows the extension.
    #[serde(skip)]
    pub(super) layout: Option<TypeLayout>,
    /// They follow the layout. Version 2 leaves out a table that is unused.
    #[serde(skip)]
    pub(super) keys: Cow<'a, KeyTable>,
    /// From version 3 on, this and `recent` follow the keys.
    #[serde(skip)]
    pub(super) lineage: Option<Cow<'a, Lineage>>,
    #[serde(skip)]
    pub(super) recent: RecentBatches,
    /// From version 4 on, they follow `recent`. That version leaves them out if there are none.
    #[serde(skip)]
    pub(super) drops: Cow<'a, DropHistory>,
    /// From version 5 on, this, `fencing` and `pending` follow the drops.
    #[serde(skip)]
    pub(super) seed: Option<Seed>,
    #[serde(skip)]
    pub(super) fencing: FencingNumber,
    #[serde(skip)]
    pub(super) pending: Cow<'a, StoredPending>,
}

/// The fields of a [`Snapshot`] before `configurations`.
type EarlierFields = (Slot, Time, Ballot, Sessions, KeyedReplies);

/// The replicated state that [`FrameworkVersion::V2`] adds. It has its default before the switch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ReplicaExtension {
    pub(super) offsets: StampOffsets,
    /// A running hash of all values.
    pub(super) values: u64,
    /// The size of all values. It determines the slots of regular snapshots.
    pub(super) log_bytes: u64,
    /// See [`Context::first_number`](crate::Context::first_number); 0 without a restore.
    pub(super) first_number: u64,
    /// The version and encoding that a leader has announced last, with the last compact layouts.
    pub(super) types: Option<ServiceTypes>,
    pub(super) lease: LeaseSetting,
}

impl<'a> Snapshot<'a> {
    /// Invariant: the layout depends on the version that the cluster runs, not on the program. Old
    /// and new programs therefore write equal bytes, and read each other's snapshots.
    pub(super) fn encode(&self) -> Bytes {
        let version = self.framework;
        let parts = (self, &self.extension, &self.layout);
        let bytes = match version {
            FrameworkVersion::V1 => encode(self),
            FrameworkVersion::V2 if self.keys.is_unused() => {
                encode(&VersionEnvelope::new(version, parts))
            }
            FrameworkVersion::V2 => encode(&VersionEnvelope::new(version, (parts, &self.keys))),
            _ => {
                let parts = (parts, &self.keys, &self.lineage, &self.recent);
                if version >= FrameworkVersion::V5 {
                    let parts = (parts, &self.drops, self.seed, self.fencing, &self.pending);
                    encode(&VersionEnvelope::new(version, parts))
                } else if self.drops.places().is_empty() {
                    encode(&VersionEnvelope::new(version, parts))
                } else {
                    encode(&VersionEnvelope::new(version, (parts, &self.drops)))
                }
            }
        };
        bytes.into()
    }

    /// The bytes before and after the field `machine`, which must be empty.
    pub(super) fn encode_around_machine(&self) -> (Bytes, Bytes) {
        let bytes = self.encode();
        let body = VersionEnvelope::split(&bytes).map_or(&bytes[..], |envelope| envelope.body);
        // It is the last field that serde sees, and its length takes one byte.
        let end = bytes.len() - body.len() + encode(self).len();
        (bytes.slice(..end - 1), bytes.slice(end..))
    }

    /// Where the beginning of a snapshot states the length of `machine`, and that length.
    pub(super) fn find_machine(start: &[u8]) -> postcard::Result<(Range<usize>, u64)> {
        let body = VersionEnvelope::split(start).map_or(start, |envelope| envelope.body);
        let (_, field) = postcard::take_from_bytes::<(EarlierFields, Configurations)>(body)?;
        let (length, after) = postcard::take_from_bytes(field)?;
        Ok((start.len() - field.len()..start.len() - after.len(), length))
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, RestoreError> {
        let VersionEnvelope { version, body } = VersionEnvelope::split(bytes)
            .unwrap_or(VersionEnvelope::new(FrameworkVersion::V1, bytes));
        if !FrameworkVersion::readable().any(|supported| supported == version) {
            let release = if version < FrameworkVersion::V1 { "an older" } else { "a newer" };
            let format = version.snapshot_format();
            return Err(RestoreError(format!(
                "it has snapshot format {format} of {release} release"
            )));
        }
        let invalid = |error: postcard::Error| RestoreError(error.to_string());
        let (snapshot, rest) = postcard::take_from_bytes(body).map_err(invalid)?;
        if version == FrameworkVersion::V1 {
            return Ok(snapshot);
        }
        let ((extension, layout), rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
        let snapshot = Snapshot { framework: version, extension, layout, ..snapshot };
        if version == FrameworkVersion::V2 {
            let keys =
                if rest.is_empty() { Ok(Cow::default()) } else { postcard::from_bytes(rest) };
            return Ok(Snapshot { keys: keys.map_err(invalid)?, ..snapshot });
        }
        let ((keys, lineage, recent), rest) = postcard::take_from_bytes(rest).map_err(invalid)?;
        let snapshot = Snapshot { keys, lineage, recent, ..snapshot };
        if version >= FrameworkVersion::V5 {
            let (drops, seed, fencing, pending) = postcard::from_bytes(rest).map_err(invalid)?;
            return Ok(Snapshot { drops, seed, fencing, pending, ..snapshot });
        }
        let has_drops = version >= FrameworkVersion::V4 && !rest.is_empty();
        let drops = if has_drops { postcard::from_bytes(rest) } else { Ok(Cow::default()) };
        Ok(Snapshot { drops: drops.map_err(invalid)?, ..snapshot })
    }
}

fn first_version() -> FrameworkVersion {
    FrameworkVersion::V1
}

/// Serializes a slice in one piece instead of byte by byte. The encoding is the same.
fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
