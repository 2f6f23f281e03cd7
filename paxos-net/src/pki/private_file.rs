//! The one rule for files with a key, a secret, a credential or a token: other users must not be
//! able to read them.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{env, io};

use rustix::fs::{StatVfsMountFlags, fstatvfs};
use thiserror::Error;

/// Why a private file cannot be used. The text lacks the path.
#[derive(Debug, Error)]
pub enum PrivateFileError {
    /// The error of the operating system.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The file has this mode.
    #[error("other users can read it (mode {0:04o}): let this user own it, and run chmod 600")]
    Exposed(u32),
}

/// Opens a file that only its owner can read. A group may read a file of root, which is how a
/// service gets a secret that it must not change. Pipes and mounted secrets can have any mode.
///
/// # Errors
/// See [`PrivateFileError`].
pub fn open_private(path: &Path) -> Result<File, PrivateFileError> {
    // The mode is that of the open file, so it cannot change between the check and the read.
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    let mode = metadata.mode() & 0o7777;
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.is_file() && mode & forbidden != 0 && !is_mounted_secret(&file)? {
        return Err(PrivateFileError::Exposed(mode));
    }
    Ok(file)
}

/// Docker and Kubernetes mount a secret read-only, with a mode such as 0444, where only the
/// container sees it.
fn is_mounted_secret(file: &File) -> io::Result<bool> {
    // systemd sets this variable. Its `ProtectSystem` makes every mount read-only for one service,
    // while all other users still read the files.
    if env::var_os("INVOCATION_ID").is_some() {
        return Ok(false);
    }
    let is_read_only = fstatvfs(file)?.f_flag.contains(StatVfsMountFlags::RDONLY);
    Ok(is_read_only && file.metadata()?.dev() != fs::metadata("/")?.dev())
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn only_a_regular_file_needs_a_private_mode() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let is_root = fs::metadata(&file).unwrap().uid() == 0;
        for (mode, is_private) in
            [(0o600, true), (0o400, true), (0o640, is_root), (0o604, false), (0o620, false)]
        {
            fs::set_permissions(&file, Permissions::from_mode(mode)).unwrap();
            assert_eq!(open_private(file.path()).is_ok(), is_private, "{mode:o}");
        }
        open_private(Path::new("/dev/null")).unwrap();
    }
}
