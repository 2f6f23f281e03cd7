//! The files that the next start of a node needs.
//!
//! An open file can still be written and synced after it was deleted, replaced or hidden by a
//! mount. Only a look at its path shows that a restart would not find those writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use paxos_core::Slot;

use super::frame::HEADER;
use super::pending_syncs::PendingSyncs;
use super::snapshot_file;

/// The file that names the cluster and the node of a data directory.
pub(crate) const IDENTITY: &str = "identity.json";

/// The paths of a running node, and the files that they must lead to. Clones share them.
///
/// Invariant: the node forgets a path before it changes that path itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnFiles {
    paths: Arc<Mutex<BTreeMap<PathBuf, OwnFile>>>,
    pub(crate) syncs: PendingSyncs,
}

#[derive(Clone, Copy, Debug)]
struct OwnFile {
    device: u64,
    inode: u64,
    bytes_min: u64,
    /// A copy over the file keeps its inode, but lacks recent frames.
    last_frame: Option<FrameStart>,
    /// The last frame at the previous check. The present one may have followed such a copy.
    checked_frame: Option<FrameStart>,
}

#[derive(Clone, Copy, Debug)]
struct FrameStart {
    offset: u64,
    header: [u8; HEADER],
}

impl OwnFiles {
    /// From now on, this path must lead to its present file or folder.
    pub(crate) fn add(&self, path: &Path) -> io::Result<()> {
        self.insert(path, false)
    }

    /// The same for a file that never shrinks.
    pub(super) fn add_with_size(&self, path: &Path) -> io::Result<()> {
        self.insert(path, true)
    }

    /// Forgets a path, and all paths below it.
    pub(crate) fn forget(&self, path: &Path) {
        self.lock().retain(|known, _| !known.starts_with(path));
    }

    /// The log has written a frame to a segment.
    pub(super) fn note_frame(&self, segment: &Path, offset: u64, frame: &[u8]) {
        // A start fills the rest of a segment with zeros, and later frames replace them.
        if let Some(header) = frame.first_chunk().filter(|header| **header != [0; HEADER])
            && let Some(file) = self.lock().get_mut(segment)
        {
            file.last_frame = Some(FrameStart { offset, header: *header });
        }
    }

    /// The first path that another program has changed, and how.
    pub(crate) fn find_change(&self) -> Option<(PathBuf, String)> {
        // The log must not wait for the lock while this thread waits for the disk.
        let mut locked = self.lock();
        let files = locked.clone();
        locked.values_mut().for_each(|file| file.checked_frame = file.last_frame);
        drop(locked);
        // A start reads only the newest snapshot.
        let newest = files.keys().filter_map(|path| snapshot_end(path)).max();
        let is_needed = |path: &Path| snapshot_end(path).is_none_or(|end| Some(end) == newest);
        files.into_iter().filter(|(path, _)| is_needed(path)).find_map(|(path, before)| {
            before.change_at(&path)?;
            // The node itself may have changed the path meanwhile.
            let locked = self.lock();
            let OwnFile { last_frame, checked_frame, .. } = before;
            let change =
                OwnFile { last_frame, checked_frame, ..*locked.get(&path)? }.change_at(&path)?;
            Some((path, change))
        })
    }

    fn insert(&self, path: &Path, keeps_size: bool) -> io::Result<()> {
        let found = fs::metadata(path)?;
        self.lock().entry(path.to_owned()).or_insert(OwnFile {
            device: found.dev(),
            inode: found.ino(),
            bytes_min: if keeps_size { found.len() } else { 0 },
            last_frame: None,
            checked_frame: None,
        });
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, OwnFile>> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OwnFile {
    fn change_at(&self, path: &Path) -> Option<String> {
        let mut frames = self.last_frame.iter().chain(&self.checked_frame);
        let change = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => "was deleted or moved",
            Err(error) => return Some(format!("became unreadable ({error})")),
            Ok(found) if (found.dev(), found.ino()) != (self.device, self.inode) => {
                "was replaced or mounted over"
            }
            Ok(found) if found.len() < self.bytes_min => "was truncated",
            Ok(_) if frames.any(|frame| frame.differs_in(path)) => "was overwritten",
            Ok(_) => return None,
        };
        Some(change.to_owned())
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

fn snapshot_end(path: &Path) -> Option<Slot> {
    snapshot_file::end_of(path.file_name()?.to_str()?)
}
