//! A backup as a tar archive: that of `backup`, or what `tar` makes of the folder of a backup.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::read::MultiGzDecoder;
use paxos_actors::internal::{BackupManifest, MANIFEST, STATE, Spool, Staging, private_folder};
use tempfile::TempDir;

use super::files::{CheckedBackup, damaged, parse_manifest};
use super::folder::BackupFolder;
use crate::cli::exit::{Exit, Fault};

const GZIP: &[u8] = b"\x1f\x8b";

/// The first bytes of a compressed file, and the command that unpacks it.
const COMPRESSED: [(&[u8], &str); 6] = [
    (GZIP, "zcat FILE"),
    (b"\x28\xb5\x2f\xfd", "zstdcat FILE"),
    (b"\xfd7zXZ", "xzcat FILE"),
    (b"BZh", "bzcat FILE"),
    (b"\x04\x22\x4d\x18", "lz4cat FILE"),
    (b"PK\x03\x04", "unzip FILE"),
];

/// The size of a header of tar, and the places of two of its fields.
pub(super) const HEADER_BYTES: u64 = 512;
const CHECKSUM: Range<usize> = 148..156;
const MAGIC: Range<usize> = 257..262;

/// No more than this is read of a manifest.
const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// What a folder or an archive contains.
pub(super) enum StoredBackup {
    Single(CheckedBackup),
    Continuous(BackupFolder),
}

/// The files of a backup that an archive has had so far.
#[derive(Default)]
struct UnpackedFiles {
    manifest: Option<Vec<u8>>,
    snapshot: Option<Spool>,
    /// For a continuous backup: its folder in the archive, and the place of the copy.
    folder: Option<(PathBuf, TempDir)>,
    has_data_directory: bool,
}

pub(super) fn write_archive(
    to: impl Write,
    files: [(&str, u64, &mut dyn Read); 2],
) -> io::Result<()> {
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

/// Unpacks an archive below the folder `near`.
pub(super) fn read_archive(
    name: &Path,
    from: impl Read,
    near: &Path,
) -> Result<StoredBackup, Fault> {
    let failed = |error: io::Error| match (error.kind(), error.raw_os_error()) {
        (ErrorKind::AlreadyExists, _) => {
            Fault::usage(format!("{} has several backups: unpack one", name.display()))
        }
        (
            ErrorKind::Other
            | ErrorKind::UnexpectedEof
            | ErrorKind::InvalidData
            | ErrorKind::InvalidInput,
            None,
        ) => damaged(name, "it is no complete tar archive"),
        _ => Fault::new(Exit::Disk, format!("cannot unpack {}: {error}", name.display())),
    };
    let (mut from, is_gzip) = decompressed(from).map_err(failed)?;
    let mut start = Vec::new();
    from.by_ref().take(HEADER_BYTES).read_to_end(&mut start).map_err(failed)?;
    // Other content, such as a dump of SQLite, must be unpacked first.
    check_start(name, if is_gzip && !is_tar(&start) { GZIP } else { &start })?;
    let mut archive = tar::Archive::new(BufReader::new(start.chain(from)));
    // Reads to the end of the input: `>>` may have appended a newer backup.
    archive.set_ignore_zeros(true);
    let mut files = UnpackedFiles::default();
    for entry in archive.entries().map_err(failed)? {
        entry.and_then(|entry| files.add(entry, near)).map_err(failed)?;
    }
    match (files.manifest, files.snapshot, files.folder) {
        // Release 0.3.0 also takes a single backup that lies beside a continuous one.
        (Some(text), Some(snapshot), _) => {
            let manifest = parse_manifest(&name.join(MANIFEST), &text)?;
            CheckedBackup::of_manifest(manifest, &name.join(STATE), snapshot, &|_| ())
                .map(StoredBackup::Single)
        }
        (_, _, Some((_, copy))) => BackupFolder::open_unpacked(copy).map(StoredBackup::Continuous),
        (None, None, None) if files.has_data_directory => {
            Err(unusable(name, "has the data directory of a node: unpack it, and restore that"))
        }
        (None, None, None) => Err(unusable(name, "has no files of a backup: see `tar -tf`")),
        _ => Err(damaged(name, format!("it lacks {MANIFEST} or {STATE}"))),
    }
}

/// The manifest in an archive of a single backup. It does not check the state.
pub(super) fn manifest_in(archive: impl Read) -> Option<BackupManifest> {
    let mut archive = tar::Archive::new(decompressed(archive).ok()?.0);
    let mut entries = archive.entries().ok()?.map_while(Result::ok);
    let entry = entries.find(|entry| entry.path().is_ok_and(|path| path == Path::new(MANIFEST)))?;
    serde_json::from_reader(entry.take(MANIFEST_BYTES_MAX)).ok()
}

/// Whether these first bytes are for [`read_archive`], even if it will refuse them.
pub(super) fn is_archive(start: &[u8]) -> bool {
    is_tar(start) || COMPRESSED.iter().any(|(magic, _)| start.starts_with(magic))
}

/// Whether a file has the name of one in the folder of a backup, or of a snapshot.
pub(super) fn is_part_of_backup(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name == MANIFEST || name.ends_with(".snap") || BackupFolder::has_name(&name)
}

impl UnpackedFiles {
    /// Invariant: only known file names are written, so no entry can leave the folder.
    fn add(&mut self, mut entry: tar::Entry<'_, impl Read>, near: &Path) -> io::Result<()> {
        let path = entry.path()?.into_owned();
        let parent = path.parent().unwrap_or(&path);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // `tar` stores a file that it is given twice as a link to itself.
        let is_repeated = entry.link_name()?.is_some_and(|target| target == path);
        if is_repeated || parent.to_string_lossy().contains(Staging::PREFIX) {
            return Ok(());
        }
        self.has_data_directory |= name == "identity.json";
        let mut is_second = false;
        if name == MANIFEST {
            let mut bytes = Vec::new();
            entry.take(MANIFEST_BYTES_MAX).read_to_end(&mut bytes)?;
            is_second = self.manifest.replace(bytes).is_some();
        } else if name == STATE {
            let mut spool = Spool::unnamed(Some(near));
            io::copy(&mut entry, spool.rewound()?)?;
            is_second = self.snapshot.replace(spool).is_some();
        } else if BackupFolder::has_name(&name) {
            let (first_parent, copy) = match &self.folder {
                Some(folder) => folder,
                None => {
                    &*self.folder.insert((parent.to_owned(), private_folder(near, "unpacked-")?))
                }
            };
            is_second = first_parent != parent;
            io::copy(&mut entry, &mut File::create_new(copy.path().join(&*name))?)?;
        }
        if is_second { Err(ErrorKind::AlreadyExists.into()) } else { Ok(()) }
    }
}

/// The content of a stream, and whether gzip has compressed it.
fn decompressed<'a>(mut from: impl Read + 'a) -> io::Result<(Box<dyn Read + 'a>, bool)> {
    let mut start = Vec::new();
    from.by_ref().take(GZIP.len() as u64).read_to_end(&mut start)?;
    let is_gzip = start == GZIP;
    let whole = io::Cursor::new(start).chain(from);
    Ok((if is_gzip { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) }, is_gzip))
}

/// Says what a file is, unless it is a tar archive.
fn check_start(name: &Path, start: &[u8]) -> Result<(), Fault> {
    if let Some((_, command)) = COMPRESSED.iter().find(|(magic, _)| start.starts_with(magic)) {
        let name = name.display();
        return Err(Fault::usage(format!("{name} is compressed: unpack it with `{command}`")));
    }
    let what = if start.is_empty() {
        "is empty: check the command that has written it"
    } else if is_tar(start) {
        return Ok(());
    } else if is_part_of_backup(name) {
        "is only one file of a backup or of a node: name the folder that has all of them"
    } else if start.starts_with(b"SQLite format 3") {
        "is a SQLite database: only `restore` of a service on SQLite takes that, without --until"
    } else {
        "does not begin like a tar archive. If it is encrypted or encoded, undo that first"
    };
    Err(unusable(name, what))
}

/// Also true for an archive of `backup` that is cut short, and for no bytes at all.
fn is_tar(start: &[u8]) -> bool {
    let has_checksum = start.get(CHECKSUM).is_some_and(|field| {
        field.contains(&0) && field[1..6].iter().all(|digit| (b'0'..=b'7').contains(digit))
    });
    has_checksum
        || start.get(MAGIC) == Some(b"ustar") && start.contains(&0)
        || STATE.bytes().zip(start).all(|(expected, found)| expected == *found)
}

fn unusable(name: &Path, what: &str) -> Fault {
    Fault::new(Exit::Disk, format!("{} {what}", name.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_archives_and_other_compressions_are_refused() {
        let mut archive = Vec::new();
        for _ in 0..2 {
            let files: [(_, _, &mut dyn Read); 2] =
                [(STATE, 1, &mut &b"s"[..]), (MANIFEST, 1, &mut &b"m"[..])];
            write_archive(&mut archive, files).unwrap();
        }
        for (bytes, words) in [(&archive[..], "several backups"), (b"BZh9", "bzcat")] {
            let error = read_archive(Path::new("b"), bytes, Path::new(".")).err().unwrap();
            assert!(error.to_string().contains(words), "{error}");
        }
    }

    #[test]
    fn an_empty_file_is_not_called_a_backup() {
        let error = check_start(Path::new("dump.sql"), b"").unwrap_err();
        assert!(error.to_string().starts_with("dump.sql is empty"), "{error}");
    }
}
