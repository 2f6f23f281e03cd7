//! The file in which a database keeps a large table of pending entries, as a series of changes.
//!
//! Invariant: the changes are durable before a commit names their end, and a file is removed only
//! when a commit without it is durable. So every commit that a crash can leave has its entries.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::DatabaseDamage;

/// The name of a journal in the folder of the database, before its number.
const PREFIX: &str = "paxos-pending-";

/// The part of a journal that belongs to a commit. Its layout is frozen.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct JournalEnd {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
    checksum: u32,
}

/// The journal that a running node appends to.
pub(crate) struct PendingJournal {
    file: File,
    end: JournalEnd,
}

impl PendingJournal {
    pub(crate) fn create(folder: &Path, number: u64, changes: &[u8]) -> io::Result<Self> {
        let path = Self::path(folder, number);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        let mut journal =
            PendingJournal { file, end: JournalEnd { number, bytes: 0, checksum: 0 } };
        if let Err(error) = journal.append(changes) {
            // The disk may be full.
            fs::remove_file(path).ok();
            return Err(error);
        }
        File::open(folder)?.sync_all()?;
        Ok(journal)
    }

    pub(crate) fn append(&mut self, changes: &[u8]) -> io::Result<()> {
        if !changes.is_empty() {
            self.file.write_all_at(changes, self.end.bytes)?;
            self.file.sync_data()?;
            self.end.bytes += changes.len() as u64;
            self.end.checksum = crc32c::crc32c_append(self.end.checksum, changes);
        }
        Ok(())
    }

    pub(crate) fn end(&self) -> JournalEnd {
        self.end
    }

    /// False if another program has removed or replaced the file.
    pub(crate) fn has_name(&self) -> io::Result<bool> {
        Ok(self.file.metadata()?.nlink() > 0)
    }

    pub(crate) fn path(folder: &Path, number: u64) -> PathBuf {
        folder.join(format!("{PREFIX}{number}"))
    }

    pub(crate) fn numbers_in(folder: &Path) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(folder)? {
            let name = entry?.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
            numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
        }
        Ok(numbers)
    }
}

impl JournalEnd {
    /// The changes up to this end. Later ones belong to a commit that a crash has undone.
    pub(super) fn read(self, folder: &Path) -> io::Result<Vec<u8>> {
        let damage = |what| {
            let number = self.number;
            Err(DatabaseDamage::new(format!("its file {PREFIX}{number} is {what}")).into())
        };
        let file = match File::open(PendingJournal::path(folder, self.number)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return damage("missing"),
            file => file?,
        };
        let mut changes = Vec::new();
        file.take(self.bytes).read_to_end(&mut changes)?;
        if changes.len() as u64 != self.bytes || crc32c::crc32c(&changes) != self.checksum {
            return damage("changed or incomplete");
        }
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_commit_finds_its_changes_and_any_damage_is_noticed() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path();
        let mut journal = PendingJournal::create(folder, 1, b"one").unwrap();
        let first = journal.end();
        journal.append(b"two").unwrap();
        let newer = PendingJournal::create(folder, 2, b"three").unwrap();
        assert_eq!(first.read(folder).unwrap(), b"one");
        assert_eq!(journal.end().read(folder).unwrap(), b"onetwo");
        assert_eq!(newer.end().read(folder).unwrap(), b"three");

        let old = PendingJournal::path(folder, 1);
        let is_damaged = || DatabaseDamage::is_cause_of(&journal.end().read(folder).unwrap_err());
        for content in ["onetwO", "onetw"] {
            fs::write(&old, content).unwrap();
            assert!(is_damaged());
        }
        assert!(journal.has_name().unwrap());
        fs::remove_file(old).unwrap();
        assert!(is_damaged() && !journal.has_name().unwrap());
        assert_eq!(PendingJournal::numbers_in(folder).unwrap(), [2]);
    }
}
