//! Holds a snapshot until it is checked. A large one is in a file: it may exceed the memory.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tempfile::{SpooledTempFile, spooled_tempfile, spooled_tempfile_in};

/// A snapshot of up to this many bytes needs no temporary file.
const IN_MEMORY_MAX: usize = 64 << 20;

/// A snapshot file that is being copied.
pub enum Spool {
    /// The file of a backup in a folder.
    Stored(File),
    /// In memory, or in a file without a name.
    Unnamed(SpooledTempFile),
}

/// The content of a [`Spool`].
pub trait SpoolFile: Read + Write + Seek + Send {}

impl<F: Read + Write + Seek + Send> SpoolFile for F {}

impl Spool {
    /// An empty file that only its owner can read. It replaces an earlier one.
    pub fn create(path: &Path) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        options.open(path).map(Self::Stored)
    }

    /// In a folder, or else in `$TMPDIR`.
    pub fn unnamed(folder: Option<&Path>) -> Self {
        Self::Unnamed(match folder {
            Some(folder) => spooled_tempfile_in(IN_MEMORY_MAX, folder),
            None => spooled_tempfile(IN_MEMORY_MAX),
        })
    }

    /// The file, from its beginning.
    pub fn rewound(&mut self) -> io::Result<&mut dyn SpoolFile> {
        let file: &mut dyn SpoolFile = match self {
            Self::Stored(file) => file,
            Self::Unnamed(file) => file,
        };
        file.rewind().map(|()| file)
    }

    /// Makes a stored file durable.
    pub fn sync(&self) -> io::Result<()> {
        match self {
            Self::Stored(file) => file.sync_all(),
            Self::Unnamed(_) => Ok(()),
        }
    }

    /// Its size.
    pub fn bytes(&mut self) -> io::Result<u64> {
        self.rewound()?.seek(SeekFrom::End(0))
    }
}
