//! Loads the state of a backup on trial, because a checksum does not show that a node can.

use std::path::Path;

use paxos_actors::internal::{TrialFailure, try_import, uses_database};
use paxos_actors::node::bootstrap::InitError;
use paxos_core::internal::{Replica, VersionEnvelope, service_of_snapshot};
use paxos_core::{FrameworkVersion, RestoreError, StateMachine};

use super::files::CheckedBackup;
use crate::cli::exit::{Exit, Fault};

/// The type of [`load`] for some service.
pub(super) type StateTrial = fn(&mut CheckedBackup, &Path) -> Result<Option<String>, Fault>;

/// Decodes and imports the backup from `path`. Returns a warning if it cannot try.
pub(super) fn load<S: StateMachine>(
    backup: &mut CheckedBackup,
    path: &Path,
) -> Result<Option<String>, Fault> {
    let undecodable = |RestoreError(why)| {
        Fault::new(Exit::Disk, format!("{} cannot be decoded: {why}", path.display()))
    };
    let state = &backup.content.state;
    if VersionEnvelope::split(state).is_some_and(|state| state.version == FrameworkVersion::V0) {
        return Ok(Some(undecoded("only `restore` converts a state of the first release")));
    }
    let (service, version) = service_of_snapshot(state).map_err(undecodable)?;
    let why = if service != S::NAME {
        format!("it belongs to the service {service}, and needs that service's program")
    } else if version > S::VERSION {
        format!("it has version {version} of the service, and needs a newer program")
    } else if backup.content.export_offset.is_some() != uses_database::<S>() {
        "this program keeps its state in another kind of store".to_owned()
    } else {
        require_fitting_types(&Replica::<S>::restore_verified(state).map_err(undecodable)?)?;
        return import::<S>(backup, path, &std::env::temp_dir());
    };
    Ok(Some(undecoded(&why)))
}

/// Imports the backup from `path` below the folder `scratch`. Returns a warning if it cannot try.
pub(super) fn import<S: StateMachine>(
    backup: &mut CheckedBackup,
    path: &Path,
    scratch: &Path,
) -> Result<Option<String>, Fault> {
    let file = backup.snapshot.rewound().map_err(TrialFailure::Failed);
    match file.and_then(|file| try_import::<S>(&backup.content, file, scratch)) {
        Ok(()) => Ok(None),
        Err(TrialFailure::Untried(why)) => Ok(Some(warning(&why))),
        Err(TrialFailure::Failed(error)) => {
            let text = format!("the database in {} cannot be imported: {error}", path.display());
            Err(Fault::new(Exit::Disk, text))
        }
    }
}

/// Fails if a node would refuse to start with this program and this state.
pub(crate) fn require_fitting_types<S: StateMachine>(replica: &Replica<S>) -> Result<(), Fault> {
    match replica.type_conflict() {
        Some(why) => Err(Fault::new(Exit::Configuration, InitError::Types(why).to_string())),
        None => Ok(()),
    }
}

fn undecoded(why: &str) -> String {
    format!("the state was not tested, only its checksum: {why}")
}

fn warning(why: &str) -> String {
    format!("the import of the database was not tested: {why}")
}

/// Decodes a state, unless it belongs to another service or to a newer version of it.
pub(super) fn decode_state<S: StateMachine>(state: &[u8]) -> Result<(), RestoreError> {
    let (service, version) = service_of_snapshot(state)?;
    if service == S::NAME && version <= S::VERSION {
        Replica::<S>::restore_verified(state)?;
    }
    Ok(())
}
