//! Builds the programs under test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde::Deserialize;

/// Environment variables that cargo sets for tests. They are removed before a test runs cargo,
/// because build scripts that read them would run again each time.
const CARGO_VARIABLES: [&str; 7] = [
    "CARGO_BIN_",
    "CARGO_CRATE_NAME",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PRIMARY_PACKAGE",
    "CARGO_TARGET_TMPDIR",
    "OUT_DIR",
];

/// The default app.
pub const COUNTER: &str = "counter";

/// The apps that tests run.
pub const APPS: [&str; 3] = [COUNTER, "chat", "lock"];

/// The programs with a database that tests run.
const ON_DISK: [&str; 4] = ["agenda", "disk-counter", "disk_kv", "sql"];

/// Returns the path of an app, of a program with a database, or of a program that is built already:
/// one of this package, or one with an absolute path.
///
/// Cargo does not build the binaries of other packages for a test. The first call therefore builds
/// all apps in parallel, with the profile and the target directory of the test.
///
/// # Panics
/// If the build fails.
pub fn app(name: &str) -> PathBuf {
    static PROGRAMS: OnceLock<BTreeMap<String, PathBuf>> = OnceLock::new();
    static DATABASES: OnceLock<BTreeMap<String, PathBuf>> = OnceLock::new();
    let groups = [(&APPS[..], &PROGRAMS), (&ON_DISK[..], &DATABASES)];
    let Some((names, built)) = groups.into_iter().find(|(names, _)| names.contains(&name)) else {
        return profile_dir().join(name);
    };
    let targets: Vec<_> = names.iter().flat_map(|app| ["--bin", app]).collect();
    built.get_or_init(|| build(&targets))[name].clone()
}

/// Builds another program of the workspace in the same way, and returns its path.
///
/// # Panics
/// If the build fails.
pub fn program(name: &str) -> PathBuf {
    build(&["--bin", name])[name].clone()
}

/// Builds an example in the same way, and returns its path.
///
/// # Panics
/// If the build fails.
pub fn example(name: &str) -> PathBuf {
    build(&["--example", name])[name].clone()
}

/// Returns the path of the counter.
///
/// # Panics
/// If the build fails.
pub fn counter() -> PathBuf {
    app(COUNTER)
}

/// The flags with which rustc finds the libraries of the programs with a database.
///
/// # Panics
/// If the build fails.
pub fn rustc_flags() -> &'static [String] {
    static FLAGS: OnceLock<Vec<String>> = OnceLock::new();
    FLAGS.get_or_init(|| {
        let messages = run_cargo(ON_DISK.map(|app| ["--bin", app]).as_flattened());
        let files = messages.iter().flat_map(|message| &message.filenames);
        let libraries = files.clone().filter_map(|file| {
            let stem = file.file_name()?.to_str()?.strip_prefix("lib")?.strip_suffix(".rmeta")?;
            Some(format!("--extern={}={}", stem.split('-').next()?, file.display()))
        });
        let folders: BTreeSet<_> = files.filter_map(|file| file.parent()).collect();
        let folders = folders.iter().map(|folder| format!("-Ldependency={}", folder.display()));
        libraries.chain(folders).collect()
    })
}

/// A message of `cargo build --message-format=json`.
#[derive(Deserialize)]
struct Message {
    executable: Option<PathBuf>,
    #[serde(default)]
    filenames: Vec<PathBuf>,
}

/// The folder with the programs of the running test's profile.
fn profile_dir() -> PathBuf {
    let program = std::env::current_exe().expect("every program has a path");
    // Cargo does not promise how deep below that folder a test lies.
    let folder = program.ancestors().find(|folder| folder.join(".cargo-lock").exists());
    folder.expect("the program is in a target directory").to_owned()
}

/// Builds targets and returns their paths by name.
fn build(targets: &[&str]) -> BTreeMap<String, PathBuf> {
    let paths = run_cargo(targets).into_iter().filter_map(|message| message.executable);
    let name = |path: &PathBuf| path.file_name().and_then(|name| name.to_str()).map(str::to_owned);
    paths.filter_map(|path| Some((name(&path)?, path))).collect()
}

/// `--workspace` keeps the features of the dependencies the same. Without it, cargo would build
/// every dependency again with the features of a single package.
fn run_cargo(targets: &[&str]) -> Vec<Message> {
    let profile_dir = profile_dir();
    let target_dir = profile_dir.parent().expect("the program is in a target directory");
    let profile = match profile_dir.file_name().and_then(|name| name.to_str()) {
        None | Some("debug") => "test",
        Some(name) => name,
    };
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .args(["build", "--quiet", "--message-format=json-render-diagnostics"])
        .args(["--workspace", "--profile", profile])
        .args(cfg!(feature = "portable").then_some("--features=portable"))
        .args(targets)
        .arg("--target-dir")
        .arg(target_dir)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stderr(Stdio::inherit());
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if CARGO_VARIABLES.iter().any(|prefix| name.starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let output = cargo.output().expect("cargo can be run");
    assert!(output.status.success(), "building {targets:?} failed: {}", output.status);
    let messages = String::from_utf8_lossy(&output.stdout);
    messages.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}
