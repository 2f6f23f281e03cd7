//! Finds and searches the files of the repository.

use std::fs;
use std::path::{Path, PathBuf};

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The text of a file, by its path from the root.
pub fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Whether a folder holds the samples of a release, which never change.
fn is_frozen(folder: &Path) -> bool {
    let name = folder.file_name().unwrap().to_str().unwrap();
    let is_commit = name.len() == 7 && name.chars().all(|c| c.is_ascii_hexdigit());
    is_commit && folder.parent() == Some(&root().join("tests/releases"))
}

/// All files below a folder, without build output and frozen samples.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() && !path.is_symlink() {
            if name != "target" && name != ".git" && !is_frozen(&path) {
                found.extend(files(&path));
            }
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn is_rust(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "rs")
}

pub fn rust_files(folder: &Path) -> Vec<PathBuf> {
    files(folder).into_iter().filter(|path| is_rust(path)).collect()
}

/// The Rust files of the crates that users build.
pub fn product_files() -> Vec<PathBuf> {
    let folders = ["paxos-core", "paxos-net", "paxos-actors", "apps"];
    folders.iter().flat_map(|folder| rust_files(&root().join(folder))).collect()
}

/// A line without its comment.
pub fn code(line: &str) -> &str {
    if line.trim_start().starts_with("//") { "" } else { line.split(" // ").next().unwrap_or(line) }
}

/// Each line that breaks a rule, with its file and line number.
pub fn violations(files: &[PathBuf], breaks: impl Fn(&str) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for path in files {
        // Skip binary files.
        let Ok(text) = fs::read_to_string(path) else { continue };
        let lines = text.lines().enumerate().filter(|(_, line)| breaks(line));
        found.extend(lines.map(|(index, line)| {
            let path = path.strip_prefix(root()).unwrap().display();
            format!("{path}:{}: {}", index + 1, line.trim())
        }));
    }
    found
}

/// Whether a line contains a whole word.
pub fn names(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + word.len()..]);
        !before.ends_with(part) && !after.starts_with(part)
    })
}

#[track_caller]
pub fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

#[test]
fn only_the_samples_of_a_release_are_frozen() {
    assert!(is_frozen(&root().join("tests/releases/0123abc")));
    for folder in ["tests/releases/scripts", "tests/releases/0123abcd", "tests/0123abc"] {
        assert!(!is_frozen(&root().join(folder)), "{folder}");
    }
}
