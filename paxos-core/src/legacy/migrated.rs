//! What remains of release 24bdc03 after a migration: its batches, in the form in which replicas
//! replay them. The old layouts themselves are in `paxos-actors`.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::ids::SessionId;

/// A part of a service's data that release 24bdc03 stored. See
/// [`StateMachine::migrate`](crate::StateMachine::migrate).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoredPart {
    /// The state in a snapshot.
    State,
    /// A command in the log.
    Command,
    /// The last reply of a session.
    Reply,
}

/// Decodes an `Old`, converts it and encodes the result; `None` if the bytes are no `Old`. Bytes
/// after the value are kept, so that the migration notices data of another service.
pub fn convert<Old: DeserializeOwned, New: Serialize>(
    bytes: &[u8],
    conversion: impl FnOnce(Old) -> New,
) -> Option<Vec<u8>> {
    let (old, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some([&postcard::to_stdvec(&conversion(old)).ok()?, rest].concat())
}

/// A batch that release 24bdc03 proposed.
///
/// Invariant: it has the effect that it had in that release. Nodes stop at different slots, so one
/// node replays a slot that another one has in its converted snapshot, and both must be equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MigratedBatch {
    /// The identities of the clients.
    pub identities: Vec<String>,
    /// The operations, each with an index into `identities`.
    pub operations: Vec<(u32, MigratedOperation)>,
}

/// An operation of a [`MigratedBatch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MigratedOperation {
    /// Opens a session. If there are too many, the longest unused one ends.
    Open,
    /// Runs a command once.
    Run {
        /// The session.
        session: SessionId,
        /// The number of the command in its session.
        sequence: u64,
        /// The [`command_hash`] of the command before its conversion.
        hash: u64,
        /// The converted command; `None` if it could not be decoded and was rejected.
        command: Option<Bytes>,
    },
    /// Ends a session.
    Close {
        /// The session.
        session: SessionId,
    },
}

/// The hash by which the sessions of release 24bdc03 recognise a repeated command: FNV-1a.
pub fn command_hash(command: &[u8]) -> u64 {
    command.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
