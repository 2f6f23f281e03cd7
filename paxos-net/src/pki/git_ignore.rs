//! Keeps the keys and the data in a folder out of git.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// The name of the file. A folder with nothing else counts as empty.
pub const GIT_IGNORE: &str = ".gitignore";

/// What a folder of certificates can have.
pub const KEY_PATTERNS: &[&str] = &["/*.pem", "/*.pem.new", "/credential", "/http-token"];

/// Adds these patterns to the `.gitignore` of a folder, and keeps its other lines. The folder may
/// be a user's project, so the patterns must match only our own files.
///
/// It writes nothing if the file has all patterns.
///
/// # Errors
/// Those of the file system.
pub fn keep_out_of_git(folder: &Path, patterns: &[&str]) -> io::Result<()> {
    let path = folder.join(GIT_IGNORE);
    let present = match fs::read(&path) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    let mut added = String::new();
    for pattern in patterns {
        if !present.lines().any(|line| line == *pattern) {
            added.push_str(&format!("{pattern}\n"));
        }
    }
    if added.is_empty() {
        return Ok(());
    }
    if present.is_empty() {
        // A user's own file belongs into the repository, but this one does not.
        added.insert_str(0, &format!("# Keys or data of a cluster.\n/{GIT_IGNORE}\n"));
    } else if !present.ends_with('\n') {
        added.insert(0, '\n');
    }
    File::options().append(true).create(true).open(path)?.write_all(added.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_a_user_stay_and_no_pattern_is_added_twice() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(GIT_IGNORE);
        fs::write(&path, "/target").unwrap();
        keep_out_of_git(folder.path(), &["/a"]).unwrap();
        keep_out_of_git(folder.path(), &["/a", "/b"]).unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "/target\n/a\n/b\n");
    }
}
