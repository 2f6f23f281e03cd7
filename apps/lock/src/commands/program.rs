//! The program of a command: where it is, and why it cannot be started.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;

use paxos_app::stderr;
use rustix::fs::{Access, access};
use rustix::io::Errno;

/// Exit code of a shell if the program does not exist.
const NOT_FOUND: u8 = 127;
/// Exit code of a shell if the program cannot be executed.
pub const NOT_EXECUTABLE: u8 = 126;

/// Where programs are without `PATH`.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

/// The file of a program, as a shell finds it.
///
/// # Errors
/// If the file does not exist, or cannot be executed.
pub fn find(name: &OsStr) -> io::Result<PathBuf> {
    let folders = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    let paths: Vec<PathBuf> = if name.as_encoded_bytes().contains(&b'/') {
        vec![name.into()]
    } else {
        env::split_paths(&folders).map(|folder| folder.join(name)).collect()
    };
    let mut error = Errno::NOENT;
    for path in paths.into_iter().filter(|path| path.exists()) {
        if path.is_file() && access(&path, Access::EXEC_OK).is_ok() {
            return Ok(path);
        }
        error = Errno::ACCESS;
    }
    Err(error.into())
}

/// Prints why a program was not started. Returns the exit code that a shell has then.
pub fn report(name: &OsStr, error: &io::Error) -> u8 {
    stderr::write(format!("lock: {}: {error}\n", name.to_string_lossy()));
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }
}
