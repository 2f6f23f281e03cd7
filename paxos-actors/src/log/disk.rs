//! The disk operations that the log needs. A simulator can replace the real disk.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// One directory with files of fixed size. Names are plain file names.
///
/// Nothing is durable before it is synced: [`Disk::sync`] syncs bytes, [`Disk::sync_dir`] syncs
/// names. A file gets its size when it is prepared and keeps it until it is prepared again;
/// only the export of a database grows.
pub trait Disk: fmt::Debug {
    /// The path of the directory, for error messages.
    fn path(&self) -> &Path;

    /// The file names in the directory, sorted.
    ///
    /// # Errors
    /// Disk errors; `NotFound` if the directory does not exist.
    fn list(&mut self) -> Result<Vec<String>, DiskError>;

    /// Starts to create a file of `size` zeros and to sync it. An existing file with this name is
    /// overwritten, so that its disk blocks are reused. The work may run in the background:
    /// [`Disk::ready`] waits for it and returns its errors. Until then the content of the file is
    /// undefined.
    fn prepare(&mut self, name: &str, size: u64);

    /// Creates a file of `size` bytes, which the caller will write completely. Replaces any file
    /// with this name and creates the directory if it is missing. Nothing of the file is durable
    /// yet.
    ///
    /// # Errors
    /// Disk errors.
    fn create(&mut self, name: &str, size: u64) -> Result<(), DiskError>;

    /// The state of the most recent preparation. Does not wait.
    fn preparation(&mut self) -> Preparation;

    /// Waits until the file `name`, the one that was prepared last, is complete.
    ///
    /// # Errors
    /// Disk errors during the preparation.
    fn ready(&mut self, name: &str) -> Result<(), DiskError>;

    /// Reads a whole file.
    ///
    /// # Errors
    /// Disk errors.
    fn read(&mut self, name: &str) -> Result<Vec<u8>, DiskError>;

    /// Reads a whole file into a buffer and replaces the content of the buffer. Allocating memory
    /// costs more than reading, so a caller that reads many files should reuse one buffer.
    ///
    /// # Errors
    /// Disk errors.
    fn read_into(&mut self, name: &str, bytes: &mut Vec<u8>) -> Result<(), DiskError> {
        *bytes = self.read(name)?;
        Ok(())
    }

    /// Reads `length` bytes of a file from `offset` on, or fewer if the file ends before that.
    ///
    /// # Errors
    /// Disk errors.
    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, DiskError>;

    /// Overwrites bytes within a file.
    ///
    /// # Errors
    /// Disk errors.
    fn write_at(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Adds bytes at the end of a file of [`Disk::create`], which has `offset` bytes so far.
    /// Default: [`Disk::write_at`].
    ///
    /// # Errors
    /// Disk errors.
    fn append(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write_at(name, offset, bytes)
    }

    /// Makes the bytes of a file durable. After an error it is unknown which bytes are durable. The
    /// caller must not retry, because a second sync can succeed without the bytes.
    ///
    /// # Errors
    /// Disk errors.
    fn sync(&mut self, name: &str) -> Result<(), DiskError>;

    /// Like [`Disk::sync`], after a part of an export. The log has priority over an export, so the
    /// call may pause afterwards. Default: [`Disk::sync`].
    ///
    /// # Errors
    /// Disk errors.
    fn sync_part(&mut self, name: &str) -> Result<(), DiskError> {
        self.sync(name)
    }

    /// Renames a file. Replaces any file with the new name.
    ///
    /// # Errors
    /// Disk errors.
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes a file from the directory.
    ///
    /// # Errors
    /// Disk errors.
    fn remove(&mut self, name: &str) -> Result<(), DiskError>;

    /// Makes the names in the directory durable.
    ///
    /// # Errors
    /// Disk errors.
    fn sync_dir(&mut self) -> Result<(), DiskError>;

    /// The same directory, for reads on another thread. Default: `None`, so a peer that lacks
    /// trimmed slots always needs a snapshot.
    fn for_reading(&self) -> Option<Box<dyn Disk + Send>> {
        None
    }

    /// The same directory, for the small files of the replica. Default: `None`, so the node agrees
    /// to no drop of a command.
    fn for_replica(&self) -> Option<Box<dyn Disk + Send>> {
        None
    }

    /// A number that changes whenever writes without a sync may have been lost, as at a reboot.
    /// Default: `None`, so they count as lost at each start.
    fn cache_id(&self) -> Option<u64> {
        None
    }

    /// The free space of the disk in bytes. Default: `None`, it is unknown.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Draws a secret for checksums, which no user may guess. Default: random bytes of the
    /// operating system. A simulated disk returns the same bytes in every run.
    ///
    /// # Errors
    /// If the system has no random numbers.
    fn fill_secret(&self, secret: &mut [u8]) -> Result<(), DiskError> {
        getrandom::fill(secret).map_err(|error| {
            let source = io::Error::other(format!("no random numbers: {error}"));
            DiskError::new(DiskOperation::Prepare, self.path(), source)
        })
    }
}

/// The state of a file preparation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// No file is being prepared, or [`Disk::ready`] has already returned the result.
    Nothing,
    /// The file is still being prepared.
    Running,
    /// The preparation has ended, so [`Disk::ready`] returns immediately. It returns any error
    /// except a full disk.
    Ended,
    /// The preparation failed because the disk is full. The incomplete file was removed.
    NoSpace,
}

/// A disk operation that failed.
#[derive(Debug, Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct DiskError {
    /// The operation.
    pub operation: DiskOperation,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the operating system.
    pub source: io::Error,
}

impl DiskError {
    /// An error of `operation` on `path`.
    pub fn new(operation: DiskOperation, path: impl Into<PathBuf>, source: io::Error) -> Self {
        DiskError { operation, path: path.into(), source }
    }

    /// Whether the cause is a full disk or an exhausted quota.
    pub fn is_no_space(&self) -> bool {
        is_no_space(&self.source)
    }

    /// Whether the file or directory does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }
}

/// Whether the cause of an error is a full disk or an exhausted quota.
pub(super) fn is_no_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The kinds of disk operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DiskOperation {
    /// List or create the directory.
    Directory,
    /// Create a file of zeros.
    Prepare,
    /// Read a file.
    Read,
    /// Overwrite bytes.
    Write,
    /// Make bytes durable.
    Sync,
    /// Rename a file.
    Rename,
    /// Remove a file.
    Remove,
    /// Make names durable.
    SyncDirectory,
}

impl fmt::Display for DiskOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DiskOperation::Directory => "open directory",
            DiskOperation::Prepare => "prepare",
            DiskOperation::Read => "read",
            DiskOperation::Write => "write",
            DiskOperation::Sync => "sync",
            DiskOperation::Rename => "rename",
            DiskOperation::Remove => "remove",
            DiskOperation::SyncDirectory => "sync directory",
        })
    }
}
