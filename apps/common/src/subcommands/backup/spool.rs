//! Holds a snapshot until it is checked. A large one is in a file: it may exceed the memory.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use tempfile::{NamedTempFile, SpooledTempFile, spooled_tempfile, spooled_tempfile_in};

/// A snapshot of up to this many bytes needs no temporary file.
const IN_MEMORY_MAX: usize = 64 << 20;

/// The end of the name of a file that is not yet part of a backup.
pub(super) const UNFINISHED: &str = ".unfinished-backup";

/// A snapshot file that is being copied.
pub(super) enum Spool {
    /// The file of a backup in a folder.
    Stored(File),
    /// It becomes the file of a backup by a rename.
    Named(NamedTempFile),
    Unnamed(SpooledTempFile),
}

pub(super) trait SpoolFile: Read + Write + Seek {}

impl<F: Read + Write + Seek> SpoolFile for F {}

impl Spool {
    /// On the file system of a folder, which need not exist yet.
    pub(super) fn named_near(folder: &Path) -> io::Result<Self> {
        let (near, mut name) =
            (nearest_folder(folder), folder.file_name().unwrap_or_default().to_owned());
        name.push(UNFINISHED);
        // An interrupted backup leaves this file.
        fs::remove_file(near.join(&name)).ok();
        tempfile::Builder::new().prefix(&name).rand_bytes(0).tempfile_in(near).map(Self::Named)
    }

    /// Near a folder, or else in `$TMPDIR`.
    pub(super) fn unnamed(near: Option<&Path>) -> Self {
        Self::Unnamed(match near {
            Some(folder) => spooled_tempfile_in(IN_MEMORY_MAX, nearest_folder(folder)),
            None => spooled_tempfile(IN_MEMORY_MAX),
        })
    }

    /// The file, from its beginning.
    pub(super) fn rewound(&mut self) -> io::Result<&mut dyn SpoolFile> {
        let file: &mut dyn SpoolFile = match self {
            Self::Stored(file) => file,
            Self::Named(file) => file,
            Self::Unnamed(file) => file,
        };
        file.rewind().map(|()| file)
    }

    pub(super) fn bytes(&mut self) -> io::Result<u64> {
        self.rewound()?.seek(SeekFrom::End(0))
    }
}

fn nearest_folder(path: &Path) -> &Path {
    path.ancestors().find(|folder| folder.is_dir()).unwrap_or(Path::new("."))
}
