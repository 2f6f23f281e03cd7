//! The lock that allows only one process to use a data directory.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::directory::open;
use super::own_files::OwnFiles;
use crate::log::error::LOST_DATA_ADVICE;

/// The file that is locked. It is always empty and is never removed.
pub(crate) const LOCK: &str = "lock";

/// The right to use a data directory. It ends when the lock is dropped or the process ends.
#[derive(Debug)]
pub struct DirectoryLock {
    file: File,
    /// The files that the holder relies on.
    pub(crate) files: OwnFiles,
}

impl DirectoryLock {
    /// Acquires the lock, or fails immediately if another process holds it.
    ///
    /// # Errors
    /// See [`LockError`].
    pub fn acquire(directory: impl AsRef<Path>) -> Result<Self, LockError> {
        let path = lock_file(directory.as_ref())?;
        check_mode(directory.as_ref())?;
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false).mode(0o600);
        let failed = |source| LockError::Io { path: path.clone(), source };
        let file = open(&mut options, &path).map_err(failed)?;
        let lock = lock_with(path.clone(), file, File::try_lock)?;
        lock.files.add(directory.as_ref()).and_then(|()| lock.files.add(&path)).map_err(failed)?;
        Ok(lock)
    }

    /// Acquires the lock for reading. Other readers can hold it at the same time, but no node can
    /// start. Nothing is written: if there is no lock file, no node has ever run here and the
    /// result is `None`.
    ///
    /// # Errors
    /// See [`LockError`].
    pub fn acquire_to_read(directory: impl AsRef<Path>) -> Result<Option<Self>, LockError> {
        let path = lock_file(directory.as_ref())?;
        match open(OpenOptions::new().read(true), &path) {
            Ok(file) => lock_with(path, file, File::try_lock_shared).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(LockError::Io { path, source }),
        }
    }
}

impl Drop for DirectoryLock {
    /// Closing the file is not enough. If another thread starts a process at this moment, that
    /// process shares the lock until it runs its program.
    fn drop(&mut self) {
        self.file.unlock().ok();
    }
}

fn lock_file(directory: &Path) -> Result<PathBuf, LockError> {
    let path = directory.join(LOCK);
    match directory.metadata() {
        Ok(found) if found.is_dir() => Ok(path),
        // The data may exist, but this user cannot see it.
        Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
            Err(LockError::Io { path, source })
        }
        _ => Err(LockError::NoDirectory { path: directory.to_owned() }),
    }
}

/// Refuses a directory that others can write. A group may write to a directory of root, as mounted
/// volumes have it.
fn check_mode(directory: &Path) -> Result<(), LockError> {
    let path = directory.to_owned();
    let metadata =
        directory.metadata().map_err(|source| LockError::Io { path: path.clone(), source })?;
    let mode = metadata.mode() & 0o7777;
    let forbidden = if metadata.uid() == 0 { 0o002 } else { 0o022 };
    if mode & forbidden == 0 { Ok(()) } else { Err(LockError::Writable { path, mode }) }
}

fn lock_with(
    path: PathBuf,
    file: File,
    lock: impl FnOnce(&File) -> Result<(), TryLockError>,
) -> Result<DirectoryLock, LockError> {
    match lock(&file) {
        Ok(()) => Ok(DirectoryLock { file, files: OwnFiles::default() }),
        Err(TryLockError::WouldBlock) => Err(LockError::Held { path }),
        Err(TryLockError::Error(source)) => Err(LockError::Io { path, source }),
    }
}

/// Why a data directory could not be locked.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another process holds the lock.
    #[error(
        "another process is using this data directory (it holds {}): stop that process first, \
         or give this node a directory of its own",
        path.display()
    )]
    Held {
        /// The lock file.
        path: PathBuf,
    },
    /// The data directory does not exist.
    #[error(
        "there is no data directory {}. Check the path. If the data is lost, the \
         {LOST_DATA_ADVICE}",
        path.display()
    )]
    NoDirectory {
        /// The expected path.
        path: PathBuf,
    },
    /// Other users can write to the data directory.
    #[error(
        "other users can write to the data directory {} (mode {mode:o}): run chmod go-w on it",
        path.display()
    )]
    Writable {
        /// The directory.
        path: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// The file system returned an error.
    #[error("cannot lock {}: {source}", path.display())]
    Io {
        /// The lock file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_a_child_process_has_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::acquire(&directory).unwrap();
        let _inherited = lock.file.try_clone().unwrap();
        assert_matches!(DirectoryLock::acquire(&directory), Err(LockError::Held { .. }));
        drop(lock);
        DirectoryLock::acquire(&directory).unwrap();
    }
}
