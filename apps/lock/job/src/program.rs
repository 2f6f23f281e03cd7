//! The program of a command: where it is, and whether it can be started.

use std::env;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;

/// Exit code of a shell if the program does not exist.
pub const NOT_FOUND: u8 = 127;
/// Exit code of a shell if the program cannot be executed.
pub const NOT_EXECUTABLE: u8 = 126;

/// Where programs are without `PATH`.
const DEFAULT_PATH: &str = "/bin:/usr/bin";

/// Linux reads this many bytes of a script to find its interpreter.
const FIRST_LINE_MAX: u64 = 256;

/// The file of a program, as a shell finds it.
///
/// # Errors
/// If the file or the interpreter in its first line does not exist, or cannot be executed.
pub fn find(name: &OsStr) -> io::Result<PathBuf> {
    search(name, |path| check_file(path).and_then(|()| check_interpreter(path)))
}

/// Whether a file is a text that names no interpreter. Shells run such a file themselves.
pub fn is_plain_script(path: &Path) -> bool {
    let head = head_of(path);
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_binary = line.starts_with(b"\x7fELF") || line.contains(&0);
    !is_binary && line.strip_prefix(b"#!").is_none_or(|rest| rest.trim_ascii().is_empty())
}

/// The first file with this name that passes the check.
fn search(name: &OsStr, check: impl Fn(&Path) -> io::Result<()>) -> io::Result<PathBuf> {
    let folders = env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into());
    let paths: Vec<PathBuf> = if name.as_encoded_bytes().contains(&b'/') {
        vec![name.into()]
    } else {
        env::split_paths(&folders).map(|folder| folder.join(name)).collect()
    };
    let mut last_error = Errno::NOENT.into();
    for path in paths.into_iter().filter(|path| path.exists()) {
        match check(&path) {
            Ok(()) => return Ok(path),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn check_file(path: &Path) -> io::Result<()> {
    if !path.metadata()?.is_file() {
        return Err(Errno::ACCESS.into());
    }
    Ok(access(path, Access::EXEC_OK)?)
}

/// The first bytes of a file, or none: a program need not be readable.
fn head_of(path: &Path) -> Vec<u8> {
    let mut head = Vec::new();
    File::open(path).and_then(|file| file.take(FIRST_LINE_MAX).read_to_end(&mut head)).ok();
    head
}

/// Checks the program after `#!`, and NAME in `#!/usr/bin/env NAME`. In doubt, the check passes.
fn check_interpreter(script: &Path) -> io::Result<()> {
    let head = head_of(script);
    let end = head.iter().position(|byte| matches!(byte, b'\n' | 0));
    let Some(line) = end.and_then(|end| head[..end].strip_prefix(b"#!")) else { return Ok(()) };
    let words = line.split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
    let words: Vec<_> = words.map(OsStr::from_bytes).collect();
    let Some(interpreter) = words.first().map(Path::new) else { return Ok(()) };
    let named = |name: &OsStr, error: io::Error| {
        io::Error::new(error.kind(), format!("its interpreter {}: {error}", name.display()))
    };
    check_file(interpreter).map_err(|error| named(interpreter.as_os_str(), error))?;
    if let [_, name] = words[..]
        && interpreter.ends_with("env")
        && !name.as_bytes().starts_with(b"-")
        && !name.as_bytes().contains(&b'=')
    {
        search(name, check_file).map_err(|error| named(name, error))?;
    }
    Ok(())
}
