//! Compares the keys in `docs/reference/configuration.md` with the parser of cluster files.

use std::collections::{BTreeMap, BTreeSet};

use paxos_actors::config::ClusterFile;

use crate::markdown::{self, code_spans};
use crate::repository::read;

/// The smallest valid cluster file.
const REQUIRED: [(&str, &str); 5] = [
    ("version", "1"),
    ("cluster", "'0000000000000000000000000000feed'"),
    ("service", "'sum'"),
    ("node.id", "1"),
    ("node.address", "'127.0.0.1:7400'"),
];

/// A row of the reference. Its cells have TOML values in backticks.
struct Setting {
    key: String,
    default: String,
    values: String,
}

fn settings() -> Vec<Setting> {
    let setting = |row: &Vec<String>| Setting {
        key: row[0].trim_matches('`').to_owned(),
        default: row[1].clone(),
        values: row[2].clone(),
    };
    markdown::rows(&read("docs/reference/configuration.md"), "key").iter().map(setting).collect()
}

/// Parses the smallest cluster file, with one key set to a value or left out.
fn parse(key: &str, value: Option<&str>) -> Result<ClusterFile, String> {
    let mut entries = BTreeMap::from(REQUIRED);
    if key.starts_with("election.phi.") {
        entries.insert("election.policy", "'phi'");
    }
    match value {
        Some(value) => entries.insert(key, value),
        None => entries.remove(key),
    };
    let mut top = String::new();
    let mut node = String::new();
    for (key, value) in entries {
        match key.strip_prefix("node.") {
            Some(key) => node += &format!("{key} = {value}\n"),
            None => top += &format!("{key} = {value}\n"),
        }
    }
    let text = format!("{top}[[node]]\n{node}");
    ClusterFile::parse(&text, "cluster.toml").map_err(|error| error.to_string())
}

/// The names that the parser offers in an error that begins with `complaint`.
fn expected_names(key: &str, value: &str, complaint: &str) -> Option<Vec<String>> {
    let error = parse(key, Some(value)).err()?;
    error.split_once(complaint).map(|(_, expected)| code_spans(expected))
}

/// The keys that the parser accepts with this prefix, or `None` if the prefix names no section.
fn accepted_keys(prefix: &str) -> Option<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    for name in expected_names(&format!("{prefix}other"), "1", "unknown field `other`")? {
        let key = format!("{prefix}{name}");
        keys.extend(accepted_keys(&format!("{key}.")).unwrap_or_else(|| [key].into()));
    }
    Some(keys)
}

#[test]
fn the_keys_are_those_of_the_parser() {
    let documented: BTreeSet<_> = settings().into_iter().map(|setting| setting.key).collect();
    assert_eq!(documented, accepted_keys("").unwrap());
}

#[test]
fn an_absent_key_has_its_default_unless_it_is_required() {
    for Setting { key, default, .. } in settings() {
        let absent = parse(&key, None);
        assert_eq!(absent.is_err(), default == "required", "{key}: {absent:?}");
        if let Some(value) = code_spans(&default).first() {
            assert_eq!(parse(&key, Some(value)), absent, "the default of {key}");
        }
    }
}

#[test]
fn the_listed_values_are_accepted_and_no_choice_is_missing() {
    for Setting { key, values, .. } in settings() {
        let listed = code_spans(&values);
        if values.starts_with('`') {
            for value in &listed {
                assert_eq!(parse(&key, Some(value)).err(), None, "{key} = {value}");
            }
        }
        if let Some(choices) = expected_names(&key, "'other'", "unknown variant `other`") {
            let listed: Vec<_> = listed.iter().map(|value| value.trim_matches('"')).collect();
            assert_eq!(listed, choices, "the values of {key}");
        }
    }
}

#[test]
fn the_ranges_are_those_of_the_parser() {
    for Setting { key, values, .. } in settings() {
        // The error for a number that is out of range names the range.
        let error = parse(&key, Some("0")).err().unwrap_or_default();
        let range = error.split_once("must be from ").and_then(|(_, rest)| rest.split(':').next());
        let documented = values.contains("` to `").then(|| values.replace(['`', '_'], ""));
        assert_eq!(documented.as_deref(), range, "the range of {key}");
    }
}
