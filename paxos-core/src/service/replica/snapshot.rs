//! The layout of a replica's snapshot in each version of the framework.

use std::borrow::Cow;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::ids::{Ballot, Slot, Time};
use crate::membership::Configurations;
use crate::service::batch::encode;
use crate::service::keyed_replies::KeyedReplies;
use crate::service::sessions::Sessions;
use crate::service::state_machine::RestoreError;
use crate::version::{FrameworkVersion, VersionEnvelope};

/// The name of the service that has written a snapshot, and the version in whose form the state is
/// encoded.
///
/// # Errors
/// [`RestoreError`] if the bytes are not a valid snapshot.
pub fn service_of_snapshot(bytes: &[u8]) -> Result<(String, u32), RestoreError> {
    let (_, snapshot) = Snapshot::decode(bytes)?;
    let membership = snapshot.configurations.at(snapshot.next);
    Ok((membership.service.clone(), membership.service_version))
}

/// Converts a snapshot into the initial state of another cluster, which starts with the membership
/// `genesis`. Also returns the first slot after the snapshot.
///
/// # Errors
/// [`RestoreError`] if the bytes are not a valid snapshot.
pub fn snapshot_for_new_cluster(
    bytes: &[u8],
    genesis: Configurations,
) -> Result<(Slot, Bytes), RestoreError> {
    let (version, snapshot) = Snapshot::decode(bytes)?;
    let next = snapshot.next;
    Ok((next, Snapshot { configurations: genesis, ..snapshot }.encode(version)))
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
}

impl<'a> Snapshot<'a> {
    /// Invariant: the layout depends on the version that the cluster runs, not on the program. Old
    /// and new programs therefore write equal bytes, and read each other's snapshots.
    pub(super) fn encode(&self, version: FrameworkVersion) -> Bytes {
        match version {
            FrameworkVersion::V1 => encode(self).into(),
            _ => encode(&VersionEnvelope::new(version, self)).into(),
        }
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<(FrameworkVersion, Self), RestoreError> {
        let VersionEnvelope { version, body } = VersionEnvelope::split(bytes)
            .unwrap_or(VersionEnvelope::new(FrameworkVersion::V1, bytes));
        if !FrameworkVersion::supported().any(|supported| supported == version) {
            let release = if version < FrameworkVersion::V1 { "an older" } else { "a newer" };
            let format = version.snapshot_format();
            return Err(RestoreError(format!(
                "it has snapshot format {format} of {release} release"
            )));
        }
        let snapshot =
            postcard::from_bytes(body).map_err(|error| RestoreError(error.to_string()))?;
        Ok((version, snapshot))
    }
}

/// Serializes a slice in one piece instead of byte by byte. The encoding is the same.
fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}
