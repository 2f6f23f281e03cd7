//! The two files of a backup, in a folder or in a tar archive.

use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use paxos_actors::log::{SnapshotContent, Snapshots, Staging};
use paxos_core::{ClusterId, Slot};
use serde::{Deserialize, Serialize};

use super::spool::Spool;
use crate::cli::exit::{Exit, Fault};

/// The file in a backup that contains the state, as a snapshot.
pub(super) const STATE: &str = "state.snap";

/// The file in a backup that describes it. It is written last, so it marks a finished backup.
const MANIFEST: &str = "backup.json";

/// The first bytes of gzip, zstd, xz and bzip2.
pub(super) const COMPRESSED: [&[u8]; 4] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh"];

/// No more than this is read of a manifest in an archive.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// The format version of backups that this program reads and writes.
const VERSION: u32 = 1;

/// Where a backup is.
pub(super) enum BackupPlace {
    /// A folder. For reading, also an archive.
    Path(PathBuf),
    /// An archive on stdout or stdin.
    Stream,
}

/// The claimed folder of a new backup, or else stdout.
pub(super) struct BackupTarget(Option<Staging>);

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
struct Counted<'a, R>(R, &'a dyn Fn(usize));

impl BackupManifest {
    pub(super) fn new(cluster: ClusterId, slot: u64, bytes: u64, complete: bool) -> Self {
        BackupManifest { version: VERSION, cluster, slot, bytes, complete }
    }

    fn parse(path: &Path, text: &[u8]) -> Result<Self, Fault> {
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        // A newer release may have other fields, so the version comes first.
        let json: serde_json::Value = serde_json::from_slice(text).unwrap_or_default();
        if let Some(version) = json["version"].as_u64().filter(|it| *it > VERSION.into()) {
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
    fn check(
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
    /// Reads and checks a snapshot file that has no manifest.
    pub(super) fn of_snapshot(cluster: ClusterId, path: &Path) -> Result<Self, Fault> {
        let mut snapshot = Spool::Stored(File::open(path).map_err(|error| damaged(path, error))?);
        let content = read_content(cluster, path, &mut snapshot, &|_| ())?;
        let bytes = snapshot.bytes().map_err(|error| damaged(path, error))?;
        let manifest = BackupManifest::new(cluster, content.end.0.saturating_sub(1), bytes, false);
        Ok(CheckedBackup { manifest, content, snapshot })
    }
}

impl BackupPlace {
    pub(super) fn of(argument: &Path) -> Self {
        if argument.as_os_str() == "-" { Self::Stream } else { Self::Path(argument.to_owned()) }
    }

    /// Checks that a backup would overwrite nothing, and keeps other backups out of its folder.
    pub(super) fn claim(&self) -> Result<BackupTarget, Fault> {
        let Self::Path(path) = self else {
            return refuse_terminal(&io::stdout(), "stdout").map(|()| BackupTarget(None));
        };
        // An interrupted run may have left this file, which the claim removes.
        check_is_empty(path, &[STATE])?;
        let staging = claim_folder(path, "backup")?;
        check_is_empty(path, &[]).map(|()| BackupTarget(Some(staging)))
    }

    /// Reads the backup. An archive is unpacked in the folder `near`. `on_read` gets the size of
    /// each part that was read.
    pub(super) fn read(
        &self,
        near: &Path,
        on_read: &dyn Fn(usize),
    ) -> Result<CheckedBackup, Fault> {
        let folder = match self {
            Self::Path(path) if !path.is_file() => path,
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
        let manifest = BackupManifest::parse(&path, &text)?;
        let path = folder.join(STATE);
        let file = File::open(&path).map_err(|error| damaged(&path, error))?;
        manifest.check(&path, Spool::Stored(file), on_read)
    }
}

impl BackupTarget {
    /// The place for the snapshot while it arrives.
    pub(super) fn spool(&self) -> io::Result<Spool> {
        match &self.0 {
            Some(staging) => Spool::create(&staging.path().join(STATE)),
            None => Ok(Spool::unnamed(None)),
        }
    }

    /// Completes the backup, durably.
    pub(super) fn write(self, manifest: &BackupManifest, mut snapshot: Spool) -> io::Result<()> {
        let text = serde_json::to_vec_pretty(manifest)?;
        if let Some(staging) = &self.0 {
            let mut file = Spool::create(&staging.path().join(MANIFEST))?;
            file.rewound()?.write_all(&text)?;
            file.sync()?;
            snapshot.sync()?;
            return staging.publish(MANIFEST);
        }
        let files: [(_, _, &mut dyn Read); 2] = [
            (STATE, manifest.bytes, snapshot.rewound()?),
            (MANIFEST, text.len() as u64, &mut &*text),
        ];
        let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        write_archive(BufWriter::new(&stdout), files)?;
        // Some file systems report a full disk only now.
        if stdout.metadata()?.is_file() { stdout.sync_all() } else { Ok(()) }
    }
}

impl<R: Read> Read for Counted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| (self.1)(*count))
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

fn read_content(
    cluster: ClusterId,
    path: &Path,
    snapshot: &mut Spool,
    on_read: &dyn Fn(usize),
) -> Result<SnapshotContent, Fault> {
    let read = |file| SnapshotContent::read(cluster, &mut Counted(file, on_read));
    let content = snapshot.rewound().and_then(read).map_err(|error| damaged(path, error))?;
    content.map_err(|why| {
        if Snapshots::is_damage(why) { damaged(path, why) } else { of_other_release(path, why) }
    })
}

fn refuse_terminal(stream: &impl IsTerminal, name: &str) -> Result<(), Fault> {
    match stream.is_terminal() {
        true => Err(Fault::usage(format!("{name} is a terminal: use a pipe or a file with -"))),
        false => Ok(()),
    }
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
        entries.all(|entry| entry.is_ok_and(|it| is_ignored(&it.file_name().to_string_lossy())))
    };
    if !folder.exists() || fs::read_dir(folder).is_ok_and(is_empty) {
        return Ok(());
    }
    Err(Fault::usage(format!("{} exists already: name a new or empty folder", folder.display())))
}

fn write_archive(to: impl Write, files: [(&str, u64, &mut dyn Read); 2]) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    for (name, bytes, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        archive.append_data(&mut header, name, content.take(bytes))?;
    }
    archive.into_inner()?.flush()
}

/// Also reads what `tar` makes of the folder of a backup.
fn read_archive(name: &Path, from: impl Read, near: &Path) -> Result<CheckedBackup, Fault> {
    let unreadable = |_| damaged(name, "it is no complete tar archive");
    let (mut text, mut snapshot) = (None, None);
    let mut from = BufReader::new(from);
    if from.fill_buf().is_ok_and(|start| COMPRESSED.iter().any(|it| start.starts_with(it))) {
        let advice = "unpack it into a pipe, such as `zcat FILE | PROGRAM restore -`";
        return Err(Fault::usage(format!("{} is compressed: {advice}", name.display())));
    }
    let mut archive = tar::Archive::new(from);
    // Reads to the end of the input: `>>` may have appended a newer backup.
    archive.set_ignore_zeros(true);
    for entry in archive.entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let path = entry.path().map_err(unreadable)?.into_owned();
        let mut is_second = false;
        if path.ends_with(MANIFEST) {
            let mut bytes = Vec::new();
            entry.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes).map_err(unreadable)?;
            is_second = text.replace(bytes).is_some();
        } else if path.ends_with(STATE) {
            let mut spool = Spool::unnamed(Some(near));
            spool.rewound().and_then(|to| io::copy(&mut entry, to)).map_err(|error| {
                Fault::new(Exit::Disk, format!("cannot unpack {}: {error}", name.display()))
            })?;
            is_second = snapshot.replace(spool).is_some();
        }
        if is_second {
            let text = format!("{} has several backups: unpack one", name.display());
            return Err(Fault::usage(text));
        }
    }
    let (Some(text), Some(snapshot)) = (text, snapshot) else {
        return Err(damaged(name, format!("it lacks {MANIFEST} or {STATE}")));
    };
    BackupManifest::parse(&name.join(MANIFEST), &text)?.check(&name.join(STATE), snapshot, &|_| ())
}

fn no_backup(path: &Path, error: &io::Error) -> Fault {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::Usage } else { Exit::Disk };
    let is_begun = [STATE, ".unfinished-backup"].iter().any(|name| path.join(name).exists());
    let why = match exit {
        Exit::Usage if is_begun => format!(
            "it has no {MANIFEST}, so `backup` or a copy of the folder was interrupted or is still \
             running. Repeat that, or use another backup"
        ),
        Exit::Usage if path.is_dir() => format!("it has no {MANIFEST}"),
        _ => error.to_string(),
    };
    Fault::new(exit, format!("{} is not a backup: {why}", path.display()))
}

pub(super) fn damaged(path: &Path, why: impl Display) -> Fault {
    Fault::new(Exit::Disk, format!("{} is damaged: {why}; use another backup", path.display()))
}

fn of_other_release(path: &Path, why: &str) -> Fault {
    Fault::new(Exit::Disk, format!("{} cannot be used: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> anyhow::Result<BackupManifest> {
        Ok(BackupPlace::of(path).read(path, &|_| ())?.manifest)
    }

    #[test]
    fn appended_and_compressed_archives_are_refused() {
        let mut archive = Vec::new();
        for _ in 0..2 {
            let files: [(_, _, &mut dyn Read); 2] =
                [(STATE, 1, &mut &b"s"[..]), (MANIFEST, 1, &mut &b"m"[..])];
            write_archive(&mut archive, files).unwrap();
        }
        for (bytes, words) in [(&archive[..], "several backups"), (b"\x1f\x8b\x08", "zcat")] {
            let error = read_archive(Path::new("b"), bytes, Path::new(".")).err().unwrap();
            assert!(error.to_string().contains(words), "{error}");
        }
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
        let version = VERSION;
        let cluster = ClusterId(7);
        let manifest = BackupManifest { version, cluster, slot: 9, bytes: 3, complete: true };
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&manifest).unwrap()).unwrap();
        assert!(damage().contains("state.snap is damaged"));
        fs::write(folder.path().join(STATE), b"abc").unwrap();
        assert!(damage().contains("it does not begin like a snapshot"));
        let newer = BackupManifest { version: VERSION + 1, ..manifest };
        fs::write(folder.path().join(MANIFEST), serde_json::to_vec(&newer).unwrap()).unwrap();
        assert!(damage().contains("version 2"));
    }
}
