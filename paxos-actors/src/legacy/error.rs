//! Why a migration did not finish.

use std::path::PathBuf;

use paxos_core::{RestoreError, Slot};
use thiserror::Error;

use crate::config::start_error::StartError;
use crate::log::{DiskError, FormatError, LogError, OpenError, SnapshotError};

/// Why a migration did not finish. No data is lost, and the migration can be repeated.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum MigrationError {
    /// The cluster file is invalid, the node runs, or its data is missing or damaged.
    #[error(transparent)]
    Node(#[from] StartError),
    /// The service cannot decode a snapshot.
    #[error("{}: {}", path.display(), reason.0)]
    State {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: RestoreError,
    },
    /// The service cannot decode commands in the log.
    #[error(
        "the service {service} cannot decode the commands of {count} slots, first in slot {}. Use \
         the program of the service that wrote them; if its types have changed, implement \
         `StateMachine::migrate`. Only if clients of another service sent them, allow them with \
         --allow-foreign-commands or `Migration::allow_foreign_commands`",
        first.0
    )]
    ForeignCommands {
        /// The service of this program.
        service: &'static str,
        /// The number of slots with such commands.
        count: usize,
        /// The first of them.
        first: Slot,
    },
    /// The data directory has a current format, and belongs to another service.
    #[error(
        "{} belongs to the service {runs}. If the wrong program has migrated it, replace the \
         directory by its folder format-2",
        path.display()
    )]
    OtherService {
        /// The directory.
        path: PathBuf,
        /// Its service.
        runs: String,
    },
    /// The node could not read files that this user creates.
    #[error("{} belongs to user {owner}: run the migration as that user", path.display())]
    OtherUser {
        /// A file of the node.
        path: PathBuf,
        /// The id of its owner.
        owner: u32,
    },
    /// The folder for the old files exists.
    #[error("{} remains from an earlier migration: move it away first", path.display())]
    Exists {
        /// The folder.
        path: PathBuf,
    },
    /// The disk failed or is full.
    #[error("{0}; a migration needs space for a second copy of the data directory")]
    Disk(#[from] DiskError),
    /// The new directory could not be formatted.
    #[error(transparent)]
    Format(FormatError),
    /// The new log could not be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A snapshot could not be read or written.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
}

impl MigrationError {
    /// The exit code for this error, as defined in sysexits.h.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Node(error) => error.exit_code(),
            Self::Disk(_) | Self::Format(_) | Self::Log(_) | Self::Snapshot(_) => 74,
            _ => 78,
        }
    }
}

impl From<OpenError> for MigrationError {
    fn from(error: OpenError) -> Self {
        Self::Node(error.into())
    }
}

impl From<FormatError> for MigrationError {
    fn from(error: FormatError) -> Self {
        match error {
            // Its text advises removing "the directory", which could be taken for the old data.
            FormatError::Disk(error) => Self::Disk(error),
            error => Self::Format(error),
        }
    }
}
