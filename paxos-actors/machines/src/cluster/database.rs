//! The folder with the database of a machine.

use std::path::Path;
use std::{fs, io};

use tempfile::TempDir;

/// A folder for the next run of a node, with the files of the last one. The actors of a crashed
/// node end a little later, and may still have those files open.
pub(super) fn copy_of(last: Option<TempDir>) -> io::Result<TempDir> {
    let folder = tempfile::tempdir()?;
    // Excluded: a crash that loses unsynced data of a database. Its files are real, and the test
    // cannot tell which parts are synced.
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
