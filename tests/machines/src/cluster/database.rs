//! The folder with the database of a machine.

use std::path::Path;
use std::{fs, io};

use tempfile::TempDir;

/// A folder for the next run of a node, with the files of the last one. The actors of a crashed
/// node end a little later, and may still have those files open. The files are real, so a
/// crash loses none of their unsynced data; `tests/power/cuts` does that to a database.
pub(super) fn copy_of(last: Option<TempDir>) -> io::Result<TempDir> {
    let folder = tempfile::tempdir()?;
    last.map(|last| copy(last.path(), folder.path())).transpose()?;
    Ok(folder)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
