//! Notices an older copy that another program has written over the write-ahead log.
//!
//! Invariant: SQLite keeps the last frame of a commit until it changes or removes the header of the
//! log. So these reads need no lock.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;

/// The log has a header, and then each page with a header of its own.
pub(crate) const HEADER_BYTES: u64 = 32;
pub(crate) const FRAME_BYTES: u64 = 24 + 4096;

/// The last frame of a commit.
pub(crate) struct LoggedCommit {
    /// These bytes of the header change whenever the log begins anew. Each frame repeats them.
    salt: [u8; 8],
    offset: u64,
}

impl LoggedCommit {
    /// The commit that ends after this many pages, if the log has one there.
    pub(crate) fn read(log: &File, pages: u32) -> Option<Self> {
        let offset = HEADER_BYTES + u64::from(pages.checked_sub(1)?) * FRAME_BYTES;
        let commit = LoggedCommit { salt: salt_of(log)?, offset };
        commit.is_in(log)?.then_some(commit)
    }

    /// The header is read last, because SQLite changes it first.
    pub(crate) fn is_lost(&self, log: &File) -> bool {
        self.is_in(log) == Some(false) && salt_of(log) == Some(self.salt)
    }

    /// `None` if the log cannot be read now.
    fn is_in(&self, log: &File) -> Option<bool> {
        let mut frame = [0; FRAME_BYTES as usize];
        match log.read_exact_at(&mut frame, self.offset) {
            // Only the last frame of a commit has the size of the database.
            Ok(()) => Some(frame[4..8] != [0; 4] && frame[8..16] == self.salt),
            Err(error) => (error.kind() == ErrorKind::UnexpectedEof).then_some(false),
        }
    }
}

fn salt_of(log: &File) -> Option<[u8; 8]> {
    let mut salt = [0; 8];
    log.read_exact_at(&mut salt, 16).ok().map(|()| salt)
}
