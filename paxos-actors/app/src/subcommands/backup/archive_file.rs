//! Writes a backup as one file. An earlier backup with its name stays until the new one is durable.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use paxos_actors::internal::{BackupManifest, Spool, Staging, claim_folder};

use super::archive::{manifest_in, write_archive};
use super::files::keep_file_out_of_git;
use crate::cli::exit::{Exit, Fault};

const PLAIN_ENDING: &str = ".tar";
const GZIP_ENDINGS: [&str; 2] = [".tar.gz", ".tgz"];

/// The claimed place of a new archive.
pub(super) struct ArchiveFile {
    path: PathBuf,
    folder: PathBuf,
    is_gzip: bool,
    /// The backup that the new one replaces.
    earlier: Option<BackupManifest>,
    staging: Staging,
}

impl ArchiveFile {
    /// Whether `backup` writes an archive to this path, and no folder.
    pub(super) fn is_meant(path: &Path) -> bool {
        (has_ending(path, &[PLAIN_ENDING]) || has_ending(path, &GZIP_ENDINGS)) && !path.is_dir()
    }

    pub(super) fn claim(path: &Path) -> Result<Self, Fault> {
        let failed = |error: io::Error| {
            Fault::new(Exit::Disk, format!("cannot write to {}: {error}", path.display()))
        };
        // The rename must replace the target of a link, and not the link.
        let target = path.canonicalize().or_else(|_| std::path::absolute(path)).map_err(failed)?;
        let folder = target.with_file_name("");
        // Backups under other names may run in the same folder at the same time.
        let name = target.file_name().map(OsStr::as_encoded_bytes).unwrap_or_default();
        let staging = claim_folder(&folder, &format!("backup-{:08x}", crc32c::crc32c(name)))?;
        let earlier = match File::open(&target) {
            Ok(file) => Some(manifest_in(BufReader::new(file)).ok_or_else(|| {
                let path = path.display();
                Fault::usage(format!("{path} exists already, and is no backup: name a new file"))
            })?),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(failed(error)),
        };
        let is_gzip = has_ending(path, &GZIP_ENDINGS);
        Ok(ArchiveFile { path: target, folder, is_gzip, earlier, staging })
    }

    pub(super) fn spool(&self) -> Spool {
        Spool::unnamed(Some(self.staging.path()))
    }

    /// Refuses to replace a backup with commands that the new one lacks. After the loss of a
    /// cluster, a nightly job would otherwise overwrite its last backup with an empty state.
    pub(super) fn check_replaces(&self, new: &BackupManifest) -> Result<(), Fault> {
        let what = match &self.earlier {
            Some(earlier) if earlier.cluster != new.cluster => "a backup of another cluster",
            Some(earlier) if earlier.slot > new.slot => "a backup with later slots",
            _ => return Ok(()),
        };
        Err(Fault::usage(format!("{} is {what}: name a new file", self.path.display())))
    }

    pub(super) fn publish(self, files: [(&str, u64, &mut dyn Read); 2]) -> io::Result<()> {
        let unfinished = self.staging.path().join("archive");
        let file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
        if self.is_gzip {
            let mut encoder = GzEncoder::new(&file, Compression::default());
            write_archive(&mut encoder, files)?;
            encoder.finish()?;
        } else {
            write_archive(BufWriter::new(&file), files)?;
        }
        file.sync_all()?;
        fs::rename(unfinished, &self.path)?;
        keep_file_out_of_git(&self.folder, &self.path);
        File::open(&self.folder)?.sync_all()
    }
}

fn has_ending(path: &Path, endings: &[&str]) -> bool {
    endings.iter().any(|ending| path.as_os_str().as_encoded_bytes().ends_with(ending.as_bytes()))
}
