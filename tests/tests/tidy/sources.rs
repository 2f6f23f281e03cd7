//! Rules for the text of source files.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use crate::repository::{
    assert_none, code, files, names, product_files, root, rust_files, violations,
};

const COLUMNS_MAX: usize = 100;

/// Names that each service gives to its own types.
const SERVICE_TYPES: [&str; 5] = ["Command", "Query", "Reply", "Answer", "Event"];

/// The public type that a line declares, if any. `pub(crate)` types count too.
pub fn declared_type(line: &str) -> Option<&str> {
    let rest = line.trim_start().strip_prefix("pub")?;
    let rest = rest.strip_prefix("(crate)").or(rest.strip_prefix("(super)")).unwrap_or(rest);
    let (kind, rest) = rest.trim_start().split_once(' ')?;
    let declares = ["struct", "enum", "trait", "type"].contains(&kind);
    declares.then(|| rest.split(|c: char| !c.is_alphanumeric()).next()).flatten()
}

#[test]
fn no_two_types_share_a_name() {
    let mut files = Vec::new();
    for folder in [
        "paxos-core/src",
        "paxos-net/src",
        "paxos-actors/src",
        "paxos-actors/app",
        "paxos-actors/kv",
        "paxos-actors/sqlite",
        "apps",
    ] {
        files.extend(rust_files(&root().join(folder)));
    }
    let mut declared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for path in files {
        let path_text = path.strip_prefix(root()).unwrap().display().to_string();
        if path_text.contains("tests") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for name in product.lines().filter_map(declared_type) {
            declared.entry(name.to_owned()).or_default().push(path_text.clone());
        }
    }
    assert!(declared.len() > 300, "found only {} types", declared.len());
    declared.retain(|name, files| files.len() > 1 && !SERVICE_TYPES.contains(&name.as_str()));
    let found: Vec<_> = declared.iter().map(|(name, files)| format!("{name}: {files:?}")).collect();
    assert_none("types with the same name", &found);
}

/// Without `biased`, tokio chooses a branch at random, and a seed would not repeat its trace.
#[test]
fn code_that_runs_in_virtual_time_selects_in_a_fixed_order() {
    for path in virtual_time_files() {
        let text = fs::read_to_string(&path).unwrap();
        let is_biased = |branches: &str| branches.trim_start().starts_with("biased;");
        assert!(text.split("select! {").skip(1).all(is_biased), "{}", path.display());
    }
}

/// A `watch` channel of tokio wakes its receivers in a random order. So in virtual time, only one
/// task may wait for a change. `Notify` and `ordered_watch.rs` keep the order.
#[test]
fn code_that_runs_in_virtual_time_wakes_tasks_in_a_fixed_order() {
    let channels_of_files = [
        // One task waits for each channel.
        ("endpoint/dial/link.rs", 1),
        ("endpoint/dial/link_state.rs", 1),
        ("node/handle.rs", 1),
        ("node/ordered_watch.rs", 2),
        ("runtime/upkeep.rs", 1),
        // No task waits for it.
        ("runtime/snapshot_status.rs", 1),
        // In virtual time, certificates are not replaced, and no node restarts in place.
        ("endpoint/state/certificate.rs", 1),
        ("client/local.rs", 1),
        // Nodes in virtual time serve no HTTP.
        ("transport/https.rs", 1),
        ("http/mod.rs", 2),
    ];
    for path in virtual_time_files() {
        let text = fs::read_to_string(&path).unwrap();
        let found = ["watch::channel", "watch::Sender::"].map(|it| text.matches(it).count());
        let known = channels_of_files.iter().find(|(file, _)| path.ends_with(file));
        let known = known.map_or(0, |(_, channels)| *channels);
        assert_eq!(found[0] + found[1], known, "watch channels in {}", path.display());
    }
}

/// The maps of the standard library have another order in each process. `FxHashMap` and `BTreeMap`
/// do not.
#[test]
fn code_that_runs_in_virtual_time_has_no_map_with_a_random_order() {
    let is_random = |line: &str| {
        // The messages of the test kit name these types in backticks.
        let mut outside_backticks = code(line).split('`').step_by(2);
        let types = ["HashMap", "HashSet", "RandomState"];
        outside_backticks.any(|text| types.iter().any(|name| names(text, name)))
    };
    assert_none("maps with a random order", &violations(&virtual_time_files(), is_random));
}

/// Time comes from tokio or a `Clock`, and randomness from an `Entropy`.
#[test]
fn code_that_runs_in_virtual_time_depends_on_no_real_clock_or_randomness() {
    let known = [
        // The sources that a run in virtual time replaces.
        "runtime/clock.rs",
        "transport/network.rs",
        // Only real disks, real certificate folders and HTTP use these.
        "log/directory.rs",
        "log/disk.rs",
        "log/own_files.rs",
        "node/bootstrap.rs",
        "node/disk_watch.rs",
        "node/renewal.rs",
        "http/access.rs",
        "monitor/metrics.rs",
        "transport/https.rs",
        // Durations for lines of the log and for messages of the test kit.
        "graph/recovery.rs",
        "graph/replay.rs",
        "log/read_times.rs",
        "log/recovery.rs",
        "check/diagnosis.rs",
        // The time for shrinking, between the runs. It does not affect whether a seed fails.
        "check/shrink_budget.rs",
        // The time limit of a query, which takes no virtual time.
        "database/reader.rs",
        // The duration of a method, which only a histogram shows.
        "methods/meter.rs",
        // The instants come from quinn, which reads the clock of tokio.
        "dial/gauge.rs",
        "endpoint/driver.rs",
        "transport/congestion.rs",
        "transport/round_trips.rs",
        // Certificates are new in each run. They and the date in a status have fixed lengths.
        "runtime/status.rs",
        "status/cluster_status.rs",
        "status/health/node.rs",
        "pki/authority.rs",
        "pki/secret_authority.rs",
        "transport/tls.rs",
    ];
    let sources = ["SystemTime::now", "UNIX_EPOCH.elapsed", "UnixTime::now", "getrandom::"];
    let is_real = |line: &str| {
        let line = code(line);
        let has_instant = line.contains("std::time::") && names(line, "Instant");
        has_instant || sources.iter().any(|source| line.contains(source))
    };
    let mut files = virtual_time_files();
    files.retain(|path| !known.iter().any(|file| path.ends_with(file)));
    assert_none("real clocks and randomness", &violations(&files, is_real));
}

fn virtual_time_files() -> Vec<PathBuf> {
    let folders = [
        "paxos-net/src",
        "paxos-actors/src",
        "apps/leadership/src/cluster",
        "paxos-actors/machines/src",
        "paxos-actors/testkit/src",
        "tests/virtual/src",
    ];
    folders.iter().flat_map(|folder| rust_files(&root().join(folder))).collect()
}

#[test]
fn no_line_is_too_long() {
    let files = rust_files(&root());
    assert!(files.len() > 50, "the files were not found: {files:?}");
    // Table rows and raw string literals cannot be wrapped.
    let whole = |line: &str| line.trim_start().starts_with("//! |") || line.contains("r#\"");
    let wide = violations(&files, |line| line.chars().count() > COLUMNS_MAX && !whole(line));
    assert_none("lines that are too long", &wide);
}

#[test]
fn no_unfinished_code_is_left() {
    // Escaped, so that this file does not break its own rule.
    let marks = ["to\u{64}o!(", "unimp\u{6c}emented!(", "FIX\u{4d}E", "XX\u{58}"];
    let found =
        violations(&rust_files(&root()), |line| marks.iter().any(|mark| line.contains(mark)));
    assert_none("unfinished code", &found);
}

#[test]
fn no_file_contains_a_local_path() {
    let homes = ["home", "Users", "root", "work"].map(|folder| format!("/{folder}/"));
    let scripts = files(&root()).into_iter().filter(|path| path.file_name().unwrap() != ".git");
    let found = violations(&scripts.collect::<Vec<_>>(), |line| {
        homes.iter().any(|home| {
            line.match_indices(home).any(|(at, _)| {
                let before = line[..at].chars().next_back();
                !before.is_some_and(|c| c.is_alphanumeric() || "._-/{}*".contains(c))
            })
        })
    });
    assert_none("local paths", &found);
}

/// Actors reach shared state through the router, so a new field needs a row with its writer.
#[test]
fn the_architecture_page_lists_the_state_in_the_router() {
    let read = |path| fs::read_to_string(root().join(path)).unwrap();
    let page = read("docs/internals/architecture.md");
    let listed = page.split("\n## ").find(|section| section.starts_with("Shared state")).unwrap();
    let router = read("paxos-actors/src/runtime/router.rs");
    let fields = router.split("pub struct Router {").nth(1).unwrap().split('}').next().unwrap();
    let constant = ["NodeId", "u64", "Observer", "ActorAddresses", "Time", "RunSetup"];
    for (_, field_type) in fields.lines().filter_map(|line| code(line).split_once(": ")) {
        let name = field_type.trim_end_matches([',', '>']).rsplit('<').next().unwrap();
        assert!(constant.contains(&name) || listed.contains(&format!("`{name}`")), "{name}");
    }
}

/// Whether a statement binds the values of a tuple that it builds itself.
fn unpacks_own_tuple(statement: &str) -> bool {
    let Some((pattern, value)) = statement.split_once(" =") else { return false };
    let Some(value) = value.trim_start().strip_prefix('(') else { return false };
    let mut depth = 1;
    for (at, character) in value.char_indices() {
        depth += i32::from(character == '(') - i32::from(character == ')');
        if depth == 0 {
            return pattern.contains(',') && value[at + 1..].starts_with(';');
        }
    }
    false
}

#[test]
fn each_let_binds_one_value() {
    assert!(unpacks_own_tuple("a, b) =\n    (f(x), y);"));
    assert!(!unpacks_own_tuple("a, b) = (self.split)(x, y);"));
    assert!(!unpacks_own_tuple("Some(a), Some(b)) = (x, y) else {"));
    let mut found = Vec::new();
    for path in product_files() {
        let mut folders = path.strip_prefix(root()).unwrap().iter();
        if folders.any(|folder| folder == "src" || folder == "examples")
            && fs::read_to_string(&path).unwrap().split("let (").skip(1).any(unpacks_own_tuple)
        {
            found.push(path.display().to_string());
        }
    }
    assert_none("a tuple instead of one `let` for each value", &found);
}

#[test]
fn only_programs_set_an_allocator() {
    let mut files = product_files();
    files.retain(|path| !path.ends_with("src/main.rs"));
    assert_none("allocators", &violations(&files, |line| line.contains("global_allocator")));
}

#[test]
fn only_the_system_modules_have_code_for_linux() {
    let mut files = product_files();
    files
        .retain(|path| !path.ends_with("system.rs") && !path.parent().unwrap().ends_with("system"));
    let names = [
        "target_os = \"linux\"",
        "Boottime",
        "subreaper",
        "prctl",
        "death_signal",
        "transparent_huge",
    ];
    let found = violations(&files, |line| names.iter().any(|name| line.contains(name)));
    assert_none("code for Linux", &found);
}
