//! The service whose data is converted.

use paxos_core::internal::Replica;
use paxos_core::migrated::StoredPart;
use paxos_core::{RestoreError, StateMachine};

/// What a conversion needs from a service. With function pointers, the conversion is compiled once
/// and not for each service.
pub(super) struct MigratedService {
    pub(super) name: &'static str,
    pub(super) migrate: fn(StoredPart, &[u8]) -> Option<Vec<u8>>,
    /// The length of the command with which the bytes begin; `None` if they begin with none.
    pub(super) command_length: fn(&[u8]) -> Option<usize>,
    pub(super) verify_snapshot: fn(&[u8]) -> Result<(), RestoreError>,
}

impl MigratedService {
    pub(super) fn of<S: StateMachine>() -> Self {
        MigratedService {
            name: S::NAME,
            migrate: S::migrate,
            command_length: |bytes| {
                let (command, rest) = postcard::take_from_bytes::<S::Command>(bytes).ok()?;
                (S::introduced_in(&command) <= 1).then_some(bytes.len() - rest.len())
            },
            verify_snapshot: |bytes| Replica::<S>::restore_verified(bytes).map(drop),
        }
    }
}
