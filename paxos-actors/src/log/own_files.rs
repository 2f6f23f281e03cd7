//! The files that the next start of a node needs.
//!
//! An open file can still be written and synced after it was deleted, replaced or hidden by a
//! mount. Only a look at its path shows that a restart would not find those writes.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use paxos_core::Slot;

use super::frame::HEADER;
use super::pending_syncs::PendingSyncs;
use super::snapshot_file;

/// The file that names the cluster and the node of a data directory.
pub(crate) const IDENTITY: &str = "identity.json";

/// A path may be unreadable in this many consecutive checks, as on a network file system.
const FAILED_CHECKS_MAX: u32 = 10;

/// The checksum of the identity file covers this many bytes.
const CHECKED_BYTES_MAX: u64 = 1 << 20;

/// Some file systems round dates by this many seconds.
const DATE_PRECISION_S: i64 = 2;

/// The paths of a running node, and the files that they must lead to. Clones share them.
/// Only the actor that writes a file changes its entry.
///
/// Invariant: the node forgets a path before it changes that path itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnFiles {
    paths: Arc<Mutex<OwnPaths>>,
    pub(crate) syncs: PendingSyncs,
}

#[derive(Debug, Default)]
struct OwnPaths {
    files: BTreeMap<PathBuf, OwnFile>,
    added: u64,
}

/// What the previous check has found, by [`OwnFile::number`].
#[derive(Debug, Default)]
pub(crate) struct FileChecks(BTreeMap<u64, FileCheck>);

#[derive(Clone, Copy, Debug)]
struct FileCheck {
    /// The last frame at that time. The present one may have followed a copy over the file.
    frame: Option<FrameStart>,
    modified_s: Option<i64>,
    /// In this many consecutive checks, the path was unreadable.
    failures: u32,
}

/// What another program has done to a path.
#[derive(Debug)]
pub(crate) struct FileChange {
    pub(crate) path: PathBuf,
    pub(crate) change: String,
    /// See [`OwnFile::is_state`].
    pub(crate) is_state: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct OwnFile {
    /// A path that is added again gets a new number.
    number: u64,
    /// It belongs to a snapshot or the database, and so holds no votes.
    is_state: bool,
    device: u64,
    inode: u64,
    bytes_min: u64,
    /// A copy over the file keeps its inode, but lacks recent frames.
    last_frame: Option<FrameStart>,
    /// Only for the identity file, which the node never changes in place.
    checksum: Option<u32>,
    /// Only for files of the database: their date when they were added, in seconds. The check must
    /// not open them, because closing a file ends all POSIX locks of the process on it.
    modified_s: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
struct FrameStart {
    offset: u64,
    header: [u8; HEADER],
}

impl OwnFiles {
    /// From now on, this path must lead to its present file or folder.
    pub(crate) fn add(&self, path: &Path) -> io::Result<()> {
        self.insert(path, |_| OwnFile::default())
    }

    /// The same for a file that never shrinks.
    pub(super) fn add_with_size(&self, path: &Path) -> io::Result<()> {
        self.insert(path, |found| OwnFile {
            is_state: snapshot_end(path).is_some(),
            bytes_min: found.len(),
            checksum: (path.ends_with(IDENTITY) && found.is_file())
                .then_some(path)
                .and_then(checksum),
            ..OwnFile::default()
        })
    }

    /// The same for a file or folder of the database.
    pub(crate) fn add_of_database(&self, path: &Path) -> io::Result<()> {
        self.insert(path, |found| OwnFile {
            is_state: true,
            modified_s: found.is_file().then(|| found.mtime()),
            ..OwnFile::default()
        })
    }

    /// Forgets a path, and all paths below it.
    pub(crate) fn forget(&self, path: &Path) {
        self.lock().files.retain(|known, _| !known.starts_with(path));
    }

    /// The log has written a frame to a segment.
    pub(super) fn note_frame(&self, segment: &Path, offset: u64, frame: &[u8]) {
        // A start fills the rest of a segment with zeros, and later frames replace them.
        if let Some(header) = frame.first_chunk().filter(|header| **header != [0; HEADER])
            && let Some(file) = self.lock().files.get_mut(segment)
        {
            file.last_frame = Some(FrameStart { offset, header: *header });
        }
    }

    /// The first path that another program has changed. Paths with votes come first.
    pub(crate) fn find_change(&self, checks: &mut FileChecks) -> Option<FileChange> {
        // The log must not wait for the lock while this thread waits for the disk.
        let files = self.lock().files.clone();
        let previous = std::mem::take(&mut checks.0);
        // A start reads only the newest snapshot.
        let newest = files.keys().filter_map(|path| snapshot_end(path)).max();
        let is_needed = |path: &Path| snapshot_end(path).is_none_or(|end| Some(end) == newest);
        let mut files: Vec<_> = files.into_iter().filter(|(path, _)| is_needed(path)).collect();
        files.sort_by_key(|(_, file)| file.is_state);
        for (path, file) in files {
            let first = FileCheck { frame: None, modified_s: file.modified_s, failures: 0 };
            let last = previous.get(&file.number).copied().unwrap_or(first);
            let found = fs::metadata(&path);
            // The node itself may have changed the path meanwhile.
            if let Some(change) = file.change_at(&path, &found, last)
                && self.lock().files.get(&path).is_some_and(|now| now.number == file.number)
            {
                return Some(FileChange { path, change, is_state: file.is_state });
            }
            checks.0.insert(file.number, last.next(&file, &found));
        }
        None
    }

    fn insert(&self, path: &Path, expected: impl FnOnce(&Metadata) -> OwnFile) -> io::Result<()> {
        let found = fs::metadata(path)?;
        let file = OwnFile { device: found.dev(), inode: found.ino(), ..expected(&found) };
        let mut paths = self.lock();
        paths.added += 1;
        let number = paths.added;
        paths.files.entry(path.to_owned()).or_insert(OwnFile { number, ..file });
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, OwnPaths> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OwnFile {
    fn change_at(
        &self,
        path: &Path,
        found: &io::Result<Metadata>,
        last: FileCheck,
    ) -> Option<String> {
        let mut frames = self.last_frame.iter().chain(&last.frame);
        let change = match found {
            Err(error) if error.kind() == ErrorKind::NotFound => "was deleted or moved",
            Err(_) if last.failures < FAILED_CHECKS_MAX => return None,
            Err(error) => return Some(format!("became unreadable ({error})")),
            Ok(found) if (found.dev(), found.ino()) != (self.device, self.inode) => {
                "was replaced or mounted over"
            }
            Ok(found) if found.len() < self.bytes_min => "was truncated",
            Ok(_) if frames.any(|frame| frame.differs_in(path)) => "was overwritten",
            Ok(found) if last.is_backdated(found) || self.differs_in(path) => "was overwritten",
            Ok(_) => return None,
        };
        Some(change.to_owned())
    }

    fn differs_in(&self, path: &Path) -> bool {
        self.checksum.is_some_and(|own| checksum(path).is_some_and(|found| found != own))
    }
}

impl FileCheck {
    /// A copy can set the date of the content back, but not that of the inode. A write sets both
    /// to the same time, even after a step of the clock.
    fn is_backdated(&self, found: &Metadata) -> bool {
        self.modified_s.is_some_and(|last| {
            found.mtime().saturating_add(DATE_PRECISION_S) < last && last <= found.ctime()
        })
    }

    fn next(self, file: &OwnFile, found: &io::Result<Metadata>) -> Self {
        let frame = file.last_frame;
        match found {
            Ok(found) => FileCheck {
                frame,
                modified_s: self.modified_s.and(Some(found.mtime())),
                failures: 0,
            },
            Err(_) => FileCheck { frame, failures: self.failures + 1, ..self },
        }
    }
}

impl FrameStart {
    /// An error, such as too many open files, says nothing about the content.
    fn differs_in(&self, path: &Path) -> bool {
        let mut found = [0; HEADER];
        File::open(path)
            .and_then(|file| file.read_exact_at(&mut found, self.offset))
            .is_ok_and(|()| found != self.header)
    }
}

/// `None` if the file cannot be read now.
fn checksum(path: &Path) -> Option<u32> {
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(CHECKED_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    Some(crc32c::crc32c(&bytes))
}

fn snapshot_end(path: &Path) -> Option<Slot> {
    snapshot_file::end_of(path.file_name()?.to_str()?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::time::{Duration, SystemTime};

    use tempfile::TempDir;

    use super::*;

    /// Also returns the paths of an identity file and a file of a database.
    fn watched() -> (TempDir, OwnFiles, [PathBuf; 2]) {
        let folder = TempDir::new().unwrap();
        let own = OwnFiles::default();
        let paths = [IDENTITY, "database"].map(|name| folder.path().join(name));
        paths.iter().for_each(|path| fs::write(path, "new").unwrap());
        own.add_with_size(&paths[0]).unwrap();
        own.add_of_database(&paths[1]).unwrap();
        (folder, own, paths)
    }

    #[test]
    fn another_identity_is_found_before_a_lost_database() {
        let (_folder, own, [identity, database]) = watched();
        let checks = &mut FileChecks::default();
        fs::write(&identity, "new").unwrap();
        fs::remove_file(database).unwrap();
        assert!(own.find_change(checks).unwrap().is_state);
        fs::write(&identity, "old").unwrap();
        let found = own.find_change(checks).unwrap();
        assert_eq!((&*found.change, found.is_state), ("was overwritten", false));
    }

    #[test]
    fn a_copy_with_an_old_date_differs_from_a_step_of_the_clock() {
        let (_folder, own, [_, database]) = watched();
        let checks = &mut FileChecks::default();
        let file = File::open(&database).unwrap();
        let hour = Duration::from_secs(3600);
        file.set_modified(SystemTime::now() + hour).unwrap();
        assert!(own.find_change(checks).is_none());
        fs::write(&database, "after the step").unwrap();
        assert!(own.find_change(checks).is_none());
        file.set_modified(SystemTime::now() - hour).unwrap();
        assert_eq!(own.find_change(checks).unwrap().change, "was overwritten");
    }

    #[test]
    fn only_a_lasting_error_makes_a_path_unreadable() {
        let (folder, own, [identity, _]) = watched();
        let checks = &mut FileChecks::default();
        let aside = folder.path().join("aside");
        let fail_briefly = |checks: &mut FileChecks| {
            fs::rename(&identity, &aside).unwrap();
            symlink(&identity, &identity).unwrap();
            assert!((0..FAILED_CHECKS_MAX).all(|_| own.find_change(checks).is_none()));
        };
        fail_briefly(checks);
        fs::rename(&aside, &identity).unwrap();
        assert!(own.find_change(checks).is_none());
        fail_briefly(checks);
        assert!(own.find_change(checks).unwrap().change.contains("unreadable"));
    }
}
