//! The file that keeps a replica stopped across restarts while its state differs from others.

use paxos_core::Slot;
use paxos_core::internal::OpenDifference;

use super::disk::{Disk, DiskError};
use super::drop_files::{decode, encode};
use super::identity::{DIFFERENCE, NEXT_DIFFERENCE, replace_file};
use super::is_temporary;

/// What a damaged file counts as. Any comparison that agrees ends it.
const UNKNOWN: OpenDifference = OpenDifference { next: Slot::FIRST, is_outvoted: false };

/// The stored difference of a replica.
#[derive(Debug)]
pub(crate) struct DifferenceFile {
    disk: Box<dyn Disk + Send>,
    difference: Option<OpenDifference>,
    is_stored: bool,
}

impl DifferenceFile {
    pub(crate) fn open(mut disk: Box<dyn Disk + Send>) -> Result<Self, DiskError> {
        let difference = match disk.read(DIFFERENCE) {
            Err(error) if error.is_not_found() => None,
            bytes => Some(decode(&bytes?).unwrap_or(UNKNOWN)),
        };
        Ok(DifferenceFile { disk, difference, is_stored: true })
    }

    pub(crate) fn difference(&self) -> Option<OpenDifference> {
        self.difference
    }

    /// Stores a difference or its end, durably.
    pub(crate) fn set(&mut self, difference: Option<OpenDifference>) -> Result<(), DiskError> {
        self.difference = difference;
        self.is_stored = false;
        self.store()
    }

    /// Repeats a write that has lacked space or descriptors.
    pub(crate) fn store(&mut self) -> Result<(), DiskError> {
        if self.is_stored {
            return Ok(());
        }
        match self.write() {
            Ok(()) => self.is_stored = true,
            // The next call tries again.
            Err(error) if error.is_no_space() || is_temporary(&error) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), DiskError> {
        let disk = &mut *self.disk;
        if let Some(difference) = &self.difference {
            return replace_file(disk, NEXT_DIFFERENCE, DIFFERENCE, &encode(difference));
        }
        if disk.list()?.iter().any(|name| name == DIFFERENCE) {
            disk.remove(DIFFERENCE)?;
        }
        disk.sync_dir()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::memory::MemoryDisk;

    #[test]
    fn a_difference_lasts_until_its_end_is_stored_even_if_the_file_is_damaged() {
        let mut disk = MemoryDisk::new().shared();
        let same_disk = disk.clone();
        let open = || DifferenceFile::open(Box::new(same_disk.clone())).unwrap();
        assert_eq!(open().difference(), None);

        let difference = Some(OpenDifference { next: Slot(7), is_outvoted: true });
        open().set(difference).unwrap();
        assert_eq!(open().difference(), difference);
        disk.write_at(DIFFERENCE, 0, b"damage").unwrap();
        assert_eq!(open().difference(), Some(UNKNOWN));

        open().set(None).unwrap();
        assert_eq!(open().difference(), None);
    }
}
