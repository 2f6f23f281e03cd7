//! Reads or writes a backup at the place that a command line names.

use std::fmt::{self, Display};
use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use paxos_actors::internal::{BackupManifest, MANIFEST, NewBackup, STATE, Spool};

use super::archive::{StoredBackup, read_archive, write_archive};
use super::archive_file::ArchiveFile;
use super::files::{CheckedBackup, Counted, parse_manifest, unreadable};
use super::folder::BackupFolder;
use crate::cli::exit::{Exit, Fault};

/// Where a backup is.
pub(super) enum BackupPlace {
    /// A folder or an archive.
    Path(PathBuf),
    /// An archive on stdout or stdin.
    Stream,
}

/// The claimed place of a new backup.
pub(super) enum BackupTarget {
    Folder(NewBackup),
    Archive(ArchiveFile),
    Stdout,
}

impl BackupPlace {
    pub(super) fn of(argument: &Path) -> Self {
        if argument.as_os_str() == "-" { Self::Stream } else { Self::Path(argument.to_owned()) }
    }

    /// Checks that a backup would overwrite no other data, and keeps other backups away.
    pub(super) fn claim(&self) -> Result<BackupTarget, Fault> {
        match self {
            Self::Path(path) if ArchiveFile::is_meant(path) => {
                ArchiveFile::claim(path).map(BackupTarget::Archive)
            }
            Self::Path(path) => Ok(BackupTarget::Folder(NewBackup::claim(path)?)),
            Self::Stream => refuse_terminal(&io::stdout(), "stdout").map(|()| BackupTarget::Stdout),
        }
    }

    /// Reads the backup. An archive is unpacked in the folder `near`. `on_read` gets the size of
    /// each part that was read.
    pub(super) fn read(&self, near: &Path, on_read: &dyn Fn(usize)) -> Result<StoredBackup, Fault> {
        let folder = match self {
            Self::Path(path) if BackupFolder::is_at(path) => {
                return BackupFolder::open(path).map(StoredBackup::Continuous);
            }
            Self::Path(path) if path.is_dir() => path,
            Self::Path(path) => {
                let file = File::open(path).map_err(|error| no_backup(path, &error))?;
                return read_archive(path, Counted(file, on_read), near);
            }
            Self::Stream => {
                refuse_terminal(&io::stdin(), "stdin")?;
                return read_archive(
                    Path::new("stdin"),
                    Counted(io::stdin().lock(), on_read),
                    near,
                );
            }
        };
        let path = folder.join(MANIFEST);
        let text = fs::read(&path).map_err(|error| no_backup(folder, &error))?;
        let manifest = parse_manifest(&path, &text)?;
        let path = folder.join(STATE);
        let file = File::open(&path).map_err(|error| unreadable(&path, &error))?;
        CheckedBackup::of_manifest(manifest, &path, Spool::Stored(file), on_read)
            .map(StoredBackup::Single)
    }
}

impl BackupTarget {
    /// The place for the snapshot while it arrives.
    pub(super) fn spool(&self) -> io::Result<Spool> {
        match self {
            Self::Folder(backup) => backup.spool(),
            Self::Archive(file) => Ok(file.spool()),
            Self::Stdout => Ok(Spool::unnamed(None)),
        }
    }

    /// Checks that the backup with this manifest may take the place.
    pub(super) fn check_fits(&self, manifest: &BackupManifest) -> Result<(), Fault> {
        match self {
            Self::Archive(file) => file.check_replaces(manifest),
            Self::Folder(_) | Self::Stdout => Ok(()),
        }
    }

    /// Completes the backup, durably.
    pub(super) fn write(self, manifest: &BackupManifest, mut snapshot: Spool) -> io::Result<()> {
        if let Self::Folder(backup) = self {
            return backup.publish(manifest, &snapshot);
        }
        let text = serde_json::to_vec_pretty(manifest)?;
        let files: [(_, _, &mut dyn Read); 2] = [
            (STATE, manifest.bytes, snapshot.rewound()?),
            (MANIFEST, text.len() as u64, &mut &*text),
        ];
        if let Self::Archive(file) = self {
            return file.publish(files);
        }
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let is_file = stdout.metadata()?.is_file();
        if is_file {
            // A shell creates the file for all to read. Only its owner can change that, and under
            // `sudo -u` the owner is another user.
            stdout.set_permissions(Permissions::from_mode(0o600)).ok();
        }
        write_archive(BufWriter::new(&stdout), files)?;
        // Some file systems report a full disk only now.
        if is_file { stdout.sync_all() } else { Ok(()) }
    }
}

impl Display for BackupPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => path.display().fmt(f),
            Self::Stream => f.write_str("stdout"),
        }
    }
}

fn refuse_terminal(stream: &impl IsTerminal, name: &str) -> Result<(), Fault> {
    if stream.is_terminal() {
        return Err(Fault::usage(format!("{name} is a terminal: use a pipe or a file with -")));
    }
    Ok(())
}

fn no_backup(path: &Path, error: &io::Error) -> Fault {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::Usage } else { Exit::Disk };
    let is_begun = [STATE, ".unfinished-backup"].iter().any(|name| path.join(name).exists());
    let why = match exit {
        Exit::Usage if is_begun => format!(
            "it has no {MANIFEST}, so `backup` or a copy of the folder was interrupted or is still \
             running. Repeat that, or use another backup"
        ),
        Exit::Usage if path.is_dir() => match backup_within(path) {
            Some(inner) => format!("name the folder {} instead", inner.display()),
            None => format!("it has no {MANIFEST}"),
        },
        Exit::Usage => error.to_string(),
        _ => return unreadable(path, error),
    };
    Fault::new(exit, format!("{} is not a backup: {why}", path.display()))
}

fn backup_within(folder: &Path) -> Option<PathBuf> {
    let inner = fs::read_dir(folder).ok()?.flatten().map(|entry| entry.path());
    inner.filter(|path| path.join(MANIFEST).exists() || BackupFolder::is_at(path)).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> anyhow::Result<()> {
        Ok(BackupPlace::of(path).read(path, &|_| ()).map(drop)?)
    }

    #[test]
    fn reading_reports_missing_damaged_and_newer_backups() {
        let folder = tempfile::tempdir().unwrap();
        let error = read(folder.path()).unwrap_err();
        assert!(error.to_string().contains("is not a backup"), "{error}");
        assert_eq!(Exit::of(&error), Exit::Usage);
        let damage = || {
            let error = read(folder.path()).unwrap_err();
            assert_eq!(Exit::of(&error), Exit::Disk);
            format!("{error:#}")
        };
        let manifest = BackupManifest::new(paxos_core::internal::ClusterId(7), 9, 3, true);
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
        assert!(damage().contains("state.snap is damaged"));
        fs::write(folder.path().join(STATE), b"abc").unwrap();
        assert!(damage().contains("it does not begin like a snapshot"));
        let mut newer = serde_json::json!(manifest);
        newer["version"] = 2.into();
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&newer).unwrap()).unwrap();
        assert!(damage().contains("version 2"));
    }
}
