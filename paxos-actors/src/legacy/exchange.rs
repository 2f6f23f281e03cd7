//! Exchanges the files of a data directory for converted ones. The directory itself stays in place,
//! because it may be a mount point.
//!
//! Invariant: the identity file names one of three states, and changes in one step. With the old
//! identity, the old files are unchanged. With the mark `migrating`, both sets of files are
//! complete, and no program of any release starts. With the new identity, the exchange is done.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use paxos_core::FrameworkVersion;

use super::error::MigrationError;
use crate::log::{
    self, Directory, Disk, DiskError, DiskOperation, FormatHeader, IDENTITY, SNAPSHOTS,
};

/// The folders of an exchange.
pub(super) struct Exchange {
    data: PathBuf,
    /// The converted files, until they move into `data`.
    pub(super) converted: PathBuf,
    /// The old files, while some of them are still in `data`.
    keeping: PathBuf,
    /// The old files, once all of them have left `data`.
    pub(super) kept: PathBuf,
}

impl Exchange {
    pub(super) fn of(data: &Path) -> Self {
        Exchange {
            data: data.to_owned(),
            converted: data.join("converted.tmp"),
            keeping: data.join("format-2.tmp"),
            kept: data.join("format-2"),
        }
    }

    /// Checks that the exchange can begin, and removes the remains of an earlier attempt. They may
    /// be out of date, since the old program can have run in between.
    pub(super) fn prepare(&self) -> Result<(), MigrationError> {
        if self.kept.exists() {
            return Err(MigrationError::Exists { path: self.kept.clone() });
        }
        let path = self.data.join(IDENTITY);
        let metadata = path.metadata().map_err(failed(DiskOperation::Read, &path))?;
        if metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(MigrationError::OtherUser { path, owner: metadata.uid() });
        }
        Ok(self.discard()?)
    }

    /// Removes the converted files. Not allowed between `commit` and the end of `finish`.
    pub(super) fn discard(&self) -> Result<(), DiskError> {
        match fs::remove_dir_all(&self.converted) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(failed(DiskOperation::Remove, &self.converted)),
        }
    }

    /// Sets the mark. The converted files must be complete and synced.
    pub(super) fn commit(&self, old_identity: &[u8]) -> Result<(), DiskError> {
        log::replace_identity(&mut Directory::create(&self.keeping)?, old_identity)?;
        let format = FrameworkVersion::LATEST.data_format().into();
        let mark = serde_json::to_vec(&FormatHeader { format, migrating: true });
        log::replace_identity(&mut Directory::new(&self.data), &mark.expect("it is plain data"))
    }

    /// Moves the files, from any point at which an earlier call was interrupted.
    pub(super) fn finish(&self) -> Result<(), DiskError> {
        // The last step of an interrupted call may not be durable yet.
        sync(&self.data)?;
        if self.keeping.try_exists().map_err(failed(DiskOperation::Directory, &self.keeping))? {
            move_log_and_snapshots(&self.data, &self.keeping)?;
            rename(&self.keeping, &self.kept)?;
            sync(&self.data)?;
        }
        move_log_and_snapshots(&self.converted, &self.data)?;
        rename(&self.converted.join(IDENTITY), &self.data.join(IDENTITY))?;
        sync(&self.data)?;
        self.discard()
    }
}

fn move_log_and_snapshots(from: &Path, to: &Path) -> Result<(), DiskError> {
    for name in Directory::new(from).list()? {
        if name == SNAPSHOTS || log::is_log_file(&name) {
            rename(&from.join(&name), &to.join(&name))?;
        }
    }
    sync(to)?;
    sync(from)
}

fn rename(from: &Path, to: &Path) -> Result<(), DiskError> {
    fs::rename(from, to).map_err(failed(DiskOperation::Rename, from))
}

fn sync(folder: &Path) -> Result<(), DiskError> {
    Directory::new(folder).sync_dir()
}

pub(super) fn failed(operation: DiskOperation, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    move |source| DiskError::new(operation, path, source)
}
