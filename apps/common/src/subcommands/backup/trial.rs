//! Imports the database of a backup on trial, because a checksum does not show that a node can.

use std::path::Path;

use paxos_actors::internal::{TrialFailure, try_import};
use paxos_core::StateMachine;

use super::files::CheckedBackup;
use crate::cli::exit::{Exit, Fault};

/// The type of [`import`] for some service.
pub(super) type TrialImport = fn(&mut CheckedBackup, &Path, &Path) -> Result<Option<String>, Fault>;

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

/// The [`TrialImport`] of a program that does not know the service.
pub(super) fn skip(
    backup: &mut CheckedBackup,
    _: &Path,
    _: &Path,
) -> Result<Option<String>, Fault> {
    Ok(backup.content.export_offset.map(|_| warning("that needs the program of the service")))
}

fn warning(why: &str) -> String {
    format!("the import of the database was not tested: {why}")
}
