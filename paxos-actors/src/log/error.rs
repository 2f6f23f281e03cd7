//! The errors of the log. Each message says what to do next.

use std::io;
use std::path::PathBuf;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use thiserror::Error;

use super::disk::{DiskError, DiskOperation};
use super::frame::FrameError;

/// Ends the errors of a node that has lost data. `doctor` replaces it if it knows more.
pub const LOST_DATA_ADVICE: &str = "node must either keep its id with `serve --rejoin`, or become \
    a new member under a new id: use `members replace`. Both need a quorum of other nodes. Without \
    one, `restore` makes a new cluster of a backup, or of a data directory with a state";

/// Why a group could not be written. Every later write fails too, unless the error is
/// [`LogError::NoSpace`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LogError {
    /// A sync failed. It is never retried, because a second sync can succeed without the bytes.
    #[error(
        "cannot sync {}: {source}; the written data is not durable and the node must \
         stop; check the disk before you restart it",
        path.display()
    )]
    Sync {
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The disk has no space for the next segment. Nothing was written, and the caller can retry
    /// the same records.
    #[error(
        "no space left for {}: free some space; no acknowledged data is lost",
        path.display()
    )]
    NoSpace {
        /// The file.
        path: PathBuf,
    },
    /// Any other disk error.
    #[error("{0}; the node must stop; check the disk before you restart it")]
    Disk(DiskError),
    /// The group is larger than the log accepts.
    #[error("a group of {bytes} bytes is too large for the log: lower the batch limits")]
    TooLarge {
        /// The size of the group in bytes.
        bytes: usize,
    },
    /// An earlier operation failed.
    #[error("the log stopped after an earlier error ({earlier}): restart the node")]
    GivenUp {
        /// The earlier error.
        earlier: String,
    },
}

impl From<DiskError> for LogError {
    fn from(error: DiskError) -> Self {
        match error.operation {
            DiskOperation::Prepare if error.is_no_space() => LogError::NoSpace { path: error.path },
            DiskOperation::Sync | DiskOperation::SyncDirectory => {
                LogError::Sync { path: error.path, source: error.source }
            }
            _ => LogError::Disk(error),
        }
    }
}

/// Why a log could not be opened. Nothing was written, unless the error is [`OpenError::Log`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The data directory is missing or empty.
    #[error(
        "the data directory {} is missing or empty. Check the path first. If the data is lost, \
         the {LOST_DATA_ADVICE}. Never create an empty directory for the old id: the node could \
         break its earlier promises",
        path.display()
    )]
    MissingData {
        /// The directory.
        path: PathBuf,
    },
    /// The identity file is missing, but the directory is not empty.
    #[error(
        "{} is missing from a data directory that is not empty. Check the path first. If the \
         creation of the directory was interrupted and the node has never run, remove it and \
         create it again; otherwise data is lost and the {LOST_DATA_ADVICE}",
        path.display()
    )]
    NoIdentity {
        /// The file.
        path: PathBuf,
    },
    /// The identity file is damaged.
    #[error(
        "{} is damaged: {reason}. Nothing was changed. The {LOST_DATA_ADVICE}",
        path.display()
    )]
    DamagedIdentity {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// The data belongs to another cluster.
    #[error(
        "the data directory {} belongs to cluster {found}, not to {expected}: check the path and \
         the configuration",
        path.display()
    )]
    OtherCluster {
        /// The directory.
        path: PathBuf,
        /// The owner according to the data.
        found: ClusterId,
        /// The expected owner.
        expected: ClusterId,
    },
    /// The data belongs to another node.
    #[error(
        "the data directory {} belongs to node {found}, not to {expected}: check the path and the \
         configuration; the data of one node must never be used by another",
        path.display(),
        found = found.0,
        expected = expected.0
    )]
    OtherNode {
        /// The directory.
        path: PathBuf,
        /// The owner according to the data.
        found: NodeId,
        /// The expected owner.
        expected: NodeId,
    },
    /// The data was written by a newer version of this program.
    #[error(
        "{} has format version {found} of a newer release, this program knows versions up to \
         {known}: use the program that wrote it, or a newer one",
        path.display()
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u64,
        /// The newest known version.
        known: u64,
    },
    /// The data was written by an older version of this program in another format.
    #[error(
        "{} has format version {found}, which belongs to no release; this program writes version \
         {known}: use the program that wrote it",
        path.display()
    )]
    OlderFormat {
        /// The file.
        path: PathBuf,
        /// Its version.
        found: u64,
        /// The known version.
        known: u64,
    },
    /// A segment is missing.
    #[error(
        "the log segment {} is missing. Nothing was changed. Restore the file if you have an \
         unmodified copy; otherwise the {LOST_DATA_ADVICE}",
        path.display()
    )]
    MissingSegment {
        /// The segment.
        path: PathBuf,
    },
    /// Synced data has changed on disk.
    #[error(
        "{} is damaged: {trouble} at offset {offset}{}; it is not removed, since it may contain a \
         promise. Nothing was changed. The {LOST_DATA_ADVICE}",
        path.display(), next_valid_record(*follows)
    )]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The offset of the damage in the segment.
        offset: u64,
        /// What is wrong at that offset.
        trouble: FrameError,
        /// The offset of the next valid frame, if there is one.
        follows: Option<u64>,
    },
    /// The disk could not be read.
    #[error("{0}; nothing was changed: check the disk")]
    Disk(#[from] DiskError),
    /// The log was read, but could not be made durable.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Release 24bdc03 wrote the data, and no migration has finished.
    #[error(
        "{} belongs to a data directory of release 24bdc03. Stop all nodes, then convert each with \
         `migrate --cluster FILE --node N`, or in your own program with \
         `paxos_actors::node::Migration`",
        path.display()
    )]
    NeedsMigration {
        /// The identity file.
        path: PathBuf,
    },
}

fn next_valid_record(follows: Option<u64>) -> String {
    follows.map(|offset| format!(", a valid record follows at {offset}")).unwrap_or_default()
}

/// Why a data directory could not be created.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FormatError {
    /// The directory is not empty.
    #[error(
        "the data directory {} is not empty (it contains {found}): choose another directory, or \
         remove this one if no node needs it",
        path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// The name of a file in it.
        found: String,
    },
    /// The disk failed.
    #[error("{0}; remove the directory before trying again")]
    Disk(#[from] DiskError),
}
