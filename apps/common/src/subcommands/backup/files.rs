//! The two files of a backup, in a folder or in a tar archive.

use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, IsTerminal, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context;
use paxos_actors::log::Snapshots;
use paxos_core::{ClusterId, Slot};
use serde::{Deserialize, Serialize};

use crate::cli::exit::{Exit, Fault};

/// The file in a backup that contains the state, as a snapshot.
const STATE: &str = "state.snap";

/// The file in a backup that describes it. It is written last, so it marks a finished backup.
const MANIFEST: &str = "backup.json";

/// The format version of backups that this program reads and writes.
const VERSION: u32 = 1;

/// The progress is counted in parts of this many bytes.
const PART_BYTES: u64 = 1 << 20;

/// Where a backup is.
pub(super) enum BackupPlace {
    /// A folder. For reading, also an archive.
    Path(PathBuf),
    /// An archive on stdout or stdin.
    Stream,
}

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

    /// The state in the snapshot that this manifest describes.
    fn state_of(&self, path: &Path, snapshot: Vec<u8>) -> Result<Vec<u8>, Fault> {
        let (end, state) = Snapshots::state_of(self.cluster, snapshot).map_err(|why| {
            if Snapshots::is_damage(why) { damaged(path, why) } else { of_other_release(path, why) }
        })?;
        if end != Slot(self.slot).next() {
            return Err(damaged(path, "its last slot differs from the one in backup.json"));
        }
        Ok(state)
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

impl BackupPlace {
    pub(super) fn of(argument: &Path) -> Self {
        if argument.as_os_str() == "-" { Self::Stream } else { Self::Path(argument.to_owned()) }
    }

    /// Checks that a backup would overwrite nothing.
    pub(super) fn check_is_free(&self) -> Result<(), Fault> {
        let Self::Path(path) = self else { return refuse_terminal(&io::stdout(), "stdout") };
        // A new file system has this folder.
        let is_own =
            |entry: io::Result<fs::DirEntry>| entry.is_ok_and(|it| it.file_name() == "lost+found");
        match !path.exists() || fs::read_dir(path).is_ok_and(|mut entries| entries.all(is_own)) {
            true => Ok(()),
            false => {
                Err(Fault::usage(format!("{self} exists already: name a new or empty folder")))
            }
        }
    }

    pub(super) fn write(&self, manifest: &BackupManifest, snapshot: &[u8]) -> anyhow::Result<()> {
        let manifest = serde_json::to_vec_pretty(manifest)?;
        let files = [(STATE, snapshot), (MANIFEST, &manifest)];
        let written = match self {
            Self::Path(folder) => write_folder(folder, files),
            Self::Stream => write_archive(BufWriter::new(io::stdout().lock()), files),
        };
        written.with_context(|| format!("cannot write the backup to {self}"))
    }

    /// The manifest and the state. `on_read` gets the size of each part that was read.
    pub(super) fn read(&self, on_read: impl Fn(usize)) -> Result<(BackupManifest, Vec<u8>), Fault> {
        let folder = match self {
            Self::Path(path) if !path.is_file() => path,
            Self::Path(path) => {
                let file = File::open(path).map_err(|error| no_backup(path, &error))?;
                return read_archive(path, file, on_read);
            }
            Self::Stream => {
                refuse_terminal(&io::stdin(), "stdin")?;
                return read_archive(Path::new("stdin"), io::stdin().lock(), on_read);
            }
        };
        let path = folder.join(MANIFEST);
        let text = fs::read(&path).map_err(|error| no_backup(folder, &error))?;
        let manifest = BackupManifest::parse(&path, &text)?;
        let path = folder.join(STATE);
        let snapshot = File::open(&path).and_then(|file| read_all(file, on_read));
        let state = manifest.state_of(&path, snapshot.map_err(|error| damaged(&path, error))?)?;
        Ok((manifest, state))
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
    match stream.is_terminal() {
        true => Err(Fault::usage(format!("{name} is a terminal: use a pipe or a file with -"))),
        false => Ok(()),
    }
}

fn write_folder(folder: &Path, files: [(&str, &[u8]); 2]) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    for (name, bytes) in files {
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(folder.join(name))?;
        file.write_all(bytes)?;
        file.sync_all()?;
    }
    File::open(folder)?.sync_all()
}

fn write_archive(to: impl Write, files: [(&str, &[u8]); 2]) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        archive.append_data(&mut header, name, bytes)?;
    }
    archive.into_inner()?.flush()
}

/// Also reads what `tar` makes of the folder of a backup.
fn read_archive(
    name: &Path,
    mut from: impl Read,
    on_read: impl Fn(usize),
) -> Result<(BackupManifest, Vec<u8>), Fault> {
    let unreadable = |_| damaged(name, "it is no complete tar archive, or it is compressed");
    let mut files = [(MANIFEST, None), (STATE, None)];
    for entry in tar::Archive::new(&mut from).entries().map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let path = entry.path().map_err(unreadable)?.into_owned();
        if let Some((_, bytes)) = files.iter_mut().find(|(file, _)| path.ends_with(file))
            && bytes.replace(read_all(entry, &on_read).map_err(unreadable)?).is_some()
        {
            return Err(Fault::usage(format!(
                "{} has several backups: unpack one",
                name.display()
            )));
        }
    }
    // The writer of a pipe would fail if its last bytes were not read.
    io::copy(&mut from, &mut io::sink()).map_err(unreadable)?;
    let [(_, Some(text)), (_, Some(snapshot))] = files else {
        return Err(damaged(name, format!("it lacks {MANIFEST} or {STATE}")));
    };
    let manifest = BackupManifest::parse(&name.join(MANIFEST), &text)?;
    let state = manifest.state_of(&name.join(STATE), snapshot)?;
    Ok((manifest, state))
}

fn read_all(mut from: impl Read, on_read: impl Fn(usize)) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        match from.by_ref().take(PART_BYTES).read_to_end(&mut bytes)? {
            0 => return Ok(bytes),
            count => on_read(count),
        }
    }
}

fn no_backup(path: &Path, error: &io::Error) -> Fault {
    let exit = if error.kind() == ErrorKind::NotFound { Exit::Usage } else { Exit::Disk };
    Fault::new(exit, format!("{} is not a backup: {error}", path.display()))
}

fn damaged(path: &Path, why: impl Display) -> Fault {
    Fault::new(Exit::Disk, format!("{} is damaged: {why}; use another backup", path.display()))
}

fn of_other_release(path: &Path, why: &str) -> Fault {
    Fault::new(Exit::Disk, format!("{} cannot be used: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &Path) -> anyhow::Result<(BackupManifest, Vec<u8>)> {
        Ok(BackupPlace::of(path).read(|_| ())?)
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
