//! The manual lists the exit codes, variables and metrics that the code has.

use std::collections::BTreeSet;
use std::path::PathBuf;

use paxos_app::exit::Exit;
use paxos_net::internal::VARIABLE_NAMES;

use crate::markdown;
use crate::repository::{read, root, rust_files};

/// The names in the first column of the tables with this title.
fn documented(document: &str, title: &str) -> BTreeSet<String> {
    let rows = markdown::rows(&read(document), title);
    rows.iter().map(|row| row[0].trim_matches('`').to_owned()).collect()
}

/// The string literals in these files that are one name with this prefix.
fn literals(files: impl IntoIterator<Item = PathBuf>, prefix: &str) -> BTreeSet<String> {
    let is_name = |text: &&str| {
        text.starts_with(prefix) && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let sources: String = files.into_iter().map(read).collect();
    sources.split('"').filter(is_name).map(str::to_owned).collect()
}

#[test]
fn the_exit_codes_are_those_of_the_help() {
    let rows = markdown::rows(&read("docs/reference/configuration.md"), "code");
    let documented: Vec<_> = rows.iter().map(|row| row.join("  ")).collect();
    assert_eq!(documented, Exit::table().lines().skip(1).map(str::trim).collect::<Vec<_>>());
}

#[test]
fn the_variables_are_those_of_the_table() {
    let mut documented = documented("docs/reference/configuration.md", "variable");
    documented.retain(|name| name.starts_with("PAXOS_"));
    assert_eq!(documented, VARIABLE_NAMES.iter().copied().map(str::to_owned).collect());
}

#[test]
fn the_table_of_variables_has_those_of_the_code() {
    let is_table = |file: &PathBuf| file.ends_with("pki/variables.rs");
    let folders = ["apps", "paxos-actors/app", "paxos-actors/src", "paxos-net/src"];
    let files = folders.into_iter().flat_map(|folder| rust_files(&root().join(folder)));
    let mut used = literals(files.filter(|file| !is_table(file)), "PAXOS_");
    used.retain(|name| !"PAXOS_TEST_".starts_with(name.as_str()));
    used.insert("PAXOS_RESTART_STATE".to_owned());
    assert_eq!(used, VARIABLE_NAMES.iter().copied().map(str::to_owned).collect());
}

#[test]
fn the_metrics_are_those_of_a_node() {
    let metrics = literals(rust_files(&root().join("paxos-actors/src/monitor")), "paxos_");
    assert_eq!(documented("docs/reference/health.md", "metric"), metrics);
}
