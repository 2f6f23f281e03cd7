//! Reads and checks the two files of a backup.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use paxos_actors::internal::{BackupManifest, SnapshotContent, Snapshots, Spool};
use paxos_core::Slot;
use paxos_core::internal::{ClusterId, LogCursor, without_bom};

use super::moment::DatedSlot;
use paxos_net::internal::keep_out_of_git;

use crate::cli::exit::{Exit, Fault};

/// A backup that was read and checked.
pub(super) struct CheckedBackup {
    pub(super) manifest: BackupManifest,
    pub(super) content: SnapshotContent,
    pub(super) snapshot: Spool,
}

/// Reports the size of each part that is read.
pub(super) struct Counted<'a, R>(pub(super) R, pub(super) &'a dyn Fn(usize));

impl CheckedBackup {
    /// Checks the snapshot that a manifest describes.
    pub(super) fn of_manifest(
        manifest: BackupManifest,
        path: &Path,
        mut snapshot: Spool,
        on_read: &dyn Fn(usize),
    ) -> Result<Self, Fault> {
        let content = read_content(manifest.cluster, path, &mut snapshot, on_read)?;
        if content.end != Slot(manifest.slot).next() {
            return Err(damaged(path, "its last slot differs from the one in backup.json"));
        }
        Ok(CheckedBackup { manifest, content, snapshot })
    }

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

pub(super) fn parse_manifest(path: &Path, text: &[u8]) -> Result<BackupManifest, Fault> {
    let text = without_bom(text);
    // A newer release may have other fields, so the version comes first.
    let json: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
    if let Some(version) =
        json["version"].as_u64().filter(|version| *version > BackupManifest::VERSION.into())
    {
        let why = format!("it has version {version} of a newer release: use a newer program");
        return Err(of_other_release(path, &why));
    }
    let manifest: BackupManifest =
        serde_json::from_slice(text).map_err(|why| damaged(path, why))?;
    if manifest.version != BackupManifest::VERSION {
        let version = manifest.version;
        let why = format!(
            "it has version {version}, but this program reads version {}",
            BackupManifest::VERSION
        );
        return Err(damaged(path, why));
    }
    Ok(manifest)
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

/// Lets git ignore one file in a folder of the user. That file is complete, so an error does not
/// count.
pub(super) fn keep_file_out_of_git(folder: &Path, file: &Path) {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    // A `?` stands for each character that has a meaning in a pattern.
    let pattern = format!("/{}", name.replace(['*', '[', '\\', '\n'], "?"));
    keep_out_of_git(folder, &[&pattern]).ok();
}
