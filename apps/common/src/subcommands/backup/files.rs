//! The two files of a backup, and their checks.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use paxos_actors::log::{SnapshotContent, Snapshots, Staging};
use paxos_core::service::replica::LogCursor;
use paxos_core::{ClusterId, Slot};
use serde::{Deserialize, Serialize};

use super::moment::DatedSlot;
use super::spool::Spool;
use crate::cli::exit::{Exit, Fault};

/// The file in a backup that contains the state, as a snapshot.
pub(super) const STATE: &str = "state.snap";

/// The file in a backup that describes it. It is written last, so it marks a finished backup.
pub(super) const MANIFEST: &str = "backup.json";

/// The format version of backups that this program reads and writes.
const VERSION: u32 = 1;

/// The description of a backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupManifest {
    version: u32,
    /// The cluster that was backed up.
    pub(super) cluster: ClusterId,
    /// The last slot that the backup contains.
    pub(super) slot: u64,
    /// The size of the state file.
    pub(super) bytes: u64,
    /// Whether a quorum confirmed that the backup contains every command acknowledged before it
    /// began. Otherwise commands acknowledged after `slot` may be missing. Release 24bdc03 asked
    /// no quorum, and its backups lack the field.
    #[serde(default)]
    complete: bool,
}

/// A backup that was read and checked.
pub(super) struct CheckedBackup {
    pub(super) manifest: BackupManifest,
    pub(super) content: SnapshotContent,
    pub(super) snapshot: Spool,
}

/// Reports the size of each part that is read.
pub(super) struct Counted<'a, R>(pub(super) R, pub(super) &'a dyn Fn(usize));

impl BackupManifest {
    pub(super) fn new(cluster: ClusterId, slot: u64, bytes: u64, complete: bool) -> Self {
        BackupManifest { version: VERSION, cluster, slot, bytes, complete }
    }

    pub(super) fn parse(path: &Path, text: &[u8]) -> Result<Self, Fault> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        // A newer release may have other fields, so the version comes first.
        let json: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
        if let Some(version) = json["version"].as_u64().filter(|version| *version > VERSION.into())
        {
            let why = format!("it has version {version} of a newer release: use a newer program");
            return Err(of_other_release(path, &why));
        }
        let manifest: BackupManifest =
            serde_json::from_slice(text).map_err(|why| damaged(path, why))?;
        if manifest.version != VERSION {
            let version = manifest.version;
            let why = format!("it has version {version}, but this program reads version {VERSION}");
            return Err(damaged(path, why));
        }
        Ok(manifest)
    }

    /// Checks the snapshot that this manifest describes.
    pub(super) fn check(
        self,
        path: &Path,
        mut snapshot: Spool,
        on_read: &dyn Fn(usize),
    ) -> Result<CheckedBackup, Fault> {
        let content = read_content(self.cluster, path, &mut snapshot, on_read)?;
        if content.end != Slot(self.slot).next() {
            return Err(damaged(path, "its last slot differs from the one in backup.json"));
        }
        Ok(CheckedBackup { manifest: self, content, snapshot })
    }

    /// A warning if commands may be missing from the backup.
    pub(super) fn warning(&self) -> Option<String> {
        let slot = self.slot;
        (!self.complete).then(|| {
            format!(
                "no quorum confirmed this backup: commands acknowledged after slot {slot} may be \
                 missing"
            )
        })
    }
}

impl CheckedBackup {
    /// Its last slot.
    pub(super) fn position(&self) -> DatedSlot {
        let undated = DatedSlot { slot: self.manifest.slot, date: None };
        LogCursor::after_snapshot(&self.content.state).as_ref().map_or(undated, DatedSlot::of)
    }

    /// Reads and checks a snapshot file that has no manifest.
    pub(super) fn of_snapshot(cluster: ClusterId, path: &Path) -> Result<Self, Fault> {
        let mut snapshot =
            Spool::Stored(File::open(path).map_err(|error| unreadable(path, &error))?);
        let content = read_content(cluster, path, &mut snapshot, &|_| ())?;
        let bytes = snapshot.bytes().map_err(|error| unreadable(path, &error))?;
        let manifest = BackupManifest::new(cluster, content.end.0.saturating_sub(1), bytes, false);
        Ok(CheckedBackup { manifest, content, snapshot })
    }
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| (self.1)(*count))
    }
}

fn read_content(
    cluster: ClusterId,
    path: &Path,
    snapshot: &mut Spool,
    on_read: &dyn Fn(usize),
) -> Result<SnapshotContent, Fault> {
    let read = |file| SnapshotContent::read(cluster, &mut Counted(file, on_read));
    let content = snapshot.rewound().and_then(read).map_err(|error| unreadable(path, &error))?;
    content.map_err(|why| {
        if Snapshots::is_damage(why) { damaged(path, why) } else { of_other_release(path, why) }
    })
}

/// Keeps other runs of a command out of a folder, and removes what an interrupted one has left.
pub(super) fn claim_folder(folder: &Path, command: &str) -> Result<Staging, Fault> {
    let name = folder.display();
    Staging::claim(folder, command).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => {
            let text = format!("another {command} is writing to {name}: wait until it ends");
            Fault::new(Exit::TryAgain, text)
        }
        _ => Fault::new(Exit::Disk, format!("cannot write to {name}: {error}")),
    })
}

pub(super) fn check_is_empty(folder: &Path, except: &[&str]) -> Result<(), Fault> {
    let is_ignored = |name: &str| {
        // A new file system has the first of these, and release 0.2.0 may have left the second.
        name == "lost+found"
            || name.ends_with(".unfinished-backup")
            || name.starts_with(Staging::PREFIX)
            || except.contains(&name)
    };
    let is_empty = |mut entries: fs::ReadDir| {
        entries
            .all(|entry| entry.is_ok_and(|entry| is_ignored(&entry.file_name().to_string_lossy())))
    };
    if !folder.exists() || fs::read_dir(folder).is_ok_and(is_empty) {
        return Ok(());
    }
    Err(Fault::usage(format!("{} exists already: name a new or empty folder", folder.display())))
}

/// An error of the system, such as a lack of permission, says nothing about the file.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> Fault {
    if error.raw_os_error().is_none() || error.kind() == ErrorKind::NotFound {
        return damaged(path, error);
    }
    Fault::new(Exit::Disk, format!("{} cannot be read: {error}", path.display()))
}

pub(super) fn damaged(path: &Path, why: impl Display) -> Fault {
    Fault::new(Exit::Disk, format!("{} is damaged: {why}; use another backup", path.display()))
}

fn of_other_release(path: &Path, why: &str) -> Fault {
    Fault::new(Exit::Disk, format!("{} cannot be used: {why}", path.display()))
}
