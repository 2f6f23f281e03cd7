//! Checks of repository rules: layout, dependencies between crates, and the text of files.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const COLUMNS_MAX: usize = 100;

/// Allowed files and folders at the top level, in addition to dotfiles.
const TOP: [&str; 12] = [
    "Cargo.toml",
    "Cargo.lock",
    "README.md",
    "CHANGELOG.md",
    "LICENSE-MIT",
    "LICENSE-APACHE",
    "paxos-core",
    "paxos-net",
    "paxos-actors",
    "apps",
    "docs",
    "tests",
];

/// The library crates from the lowest layer up, and the names that their code must not contain:
/// crates of higher layers, and modules that the layer must not use.
const LAYERS: [(&str, &[&str]); 3] = [
    (
        "paxos-core",
        &[
            "std::fs",
            "std::net",
            "std::thread",
            "Instant",
            "SystemTime",
            "tokio",
            "actix",
            "quinn",
            "rustls",
            "paxos_net",
            "paxos_actors",
            "paxos_app",
        ],
    ),
    ("paxos-net", &["actix", "paxos_actors", "paxos_app"]),
    ("paxos-actors", &["quinn", "rustls", "paxos_app"]),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Whether a folder holds the samples of a release, which never change.
fn is_frozen(folder: &Path) -> bool {
    let name = folder.file_name().unwrap().to_str().unwrap();
    let is_commit = name.len() == 7 && name.chars().all(|c| c.is_ascii_hexdigit());
    is_commit && folder.parent() == Some(&root().join("tests/releases"))
}

#[test]
fn only_the_samples_of_a_release_are_frozen() {
    assert!(is_frozen(&root().join("tests/releases/0123abc")));
    for folder in ["tests/releases/scripts", "tests/releases/0123abcd", "tests/0123abc"] {
        assert!(!is_frozen(&root().join(folder)), "{folder}");
    }
}

/// All files below a folder, without build output and frozen samples.
fn files(folder: &Path) -> Vec<PathBuf> {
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

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    files(folder).into_iter().filter(|path| is_rust(path)).collect()
}

/// A line without its comment.
fn code(line: &str) -> &str {
    match line.trim_start().starts_with("//") {
        true => "",
        false => line.split(" // ").next().unwrap_or(line),
    }
}

/// Each line that breaks a rule, with its file and line number.
fn violations(files: &[PathBuf], breaks: impl Fn(&str) -> bool) -> Vec<String> {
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
fn names(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let (before, after) = (&line[..at], &line[at + word.len()..]);
        !before.ends_with(part) && !after.starts_with(part)
    })
}

#[track_caller]
fn assert_none(what: &str, found: &[String]) {
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

#[test]
fn each_layer_uses_only_lower_layers() {
    for (name, forbidden) in LAYERS {
        let folder = root().join(name).join("src");
        let found = violations(&rust_files(&folder), |line| {
            forbidden.iter().any(|word| names(code(line), word))
        });
        assert_none(&format!("{name} uses a forbidden name"), &found);
    }
}

/// Without `biased`, tokio chooses a branch at random, and a seed would not repeat its trace.
#[test]
fn code_that_runs_in_virtual_time_selects_in_a_fixed_order() {
    for folder in ["paxos-net/src", "paxos-actors/src", "tests/src/virtual_time"] {
        for path in rust_files(&root().join(folder)) {
            let text = fs::read_to_string(&path).unwrap();
            let is_biased = |branches: &str| branches.trim_start().starts_with("biased;");
            assert!(text.split("select! {").skip(1).all(is_biased), "{}", path.display());
        }
    }
}

/// The modules of `paxos-core`, each with the modules whose names it uses outside its tests.
fn imports_of_core() -> BTreeMap<String, BTreeSet<String>> {
    let folder = root().join("paxos-core/src");
    let module = |path: &Path| {
        let name = path.strip_prefix(&folder).unwrap().with_extension("");
        let name = name.to_str().unwrap().replace('/', "::");
        name.strip_suffix("::mod").map_or(name.clone(), str::to_owned)
    };
    let files = rust_files(&folder);
    let modules: BTreeSet<_> = files.iter().map(|path| module(path)).collect();
    // The longest beginning of a path that is a module. The rest is a name in it.
    let resolve = |path: &str| {
        let ends = path.match_indices("::").map(|(at, _)| at).chain([path.len()]);
        ends.filter(|end| modules.contains(&path[..*end])).max().map(|end| path[..end].to_owned())
    };
    let mut imports = BTreeMap::new();
    for path in files.iter().filter(|path| !path.ends_with("lib.rs")) {
        let (name, text) = (module(path), fs::read_to_string(path).unwrap());
        let text = text.split("#[cfg(test)]").next().unwrap();
        let text = text.lines().map(code).collect::<Vec<_>>().join(" ");
        let parent = name.rsplit_once("::").map_or("", |(parent, _)| parent);
        // A path is absolute, or relative to the module, which may be a child module.
        let absolute = |path: &str| match path.split_once("::") {
            Some(("crate", rest)) => rest.to_owned(),
            Some(("super", rest)) => format!("{parent}::{rest}"),
            Some(("self", rest)) => format!("{name}::{rest}"),
            _ => format!("{name}::{path}"),
        };
        let mut used: BTreeSet<_> =
            paths_in(&text).iter().filter_map(|path| resolve(&absolute(path))).collect();
        used.remove(&name);
        imports.insert(name, used);
    }
    imports
}

/// The paths in a text, such as `a::b` and `a::c` in `use a::{b, c};`.
fn paths_in(text: &str) -> Vec<String> {
    let is_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut paths = Vec::new();
    // The beginning of the paths in a group.
    let mut group = String::new();
    for (at, word) in text.split(|c| !is_path(c)).map(|word| (word.as_ptr(), word)) {
        let end = at as usize - text.as_ptr() as usize + word.len();
        let next = text[end..].chars().next();
        if word.ends_with("::") && next == Some('{') {
            group = word.to_owned();
        } else if word.contains("::") || !group.is_empty() && !word.is_empty() {
            paths.push(format!("{group}{word}"));
        }
        if next == Some('}') {
            group.clear();
        }
    }
    paths
}

#[test]
fn paths_are_found_in_imports_and_in_code() {
    let found = paths_in("use a::b::{c, D}; fn f() { self::e::g(h) }");
    assert_eq!(found, ["a::b::c", "a::b::D", "self::e::g"]);
}

#[test]
fn modules_of_core_do_not_import_each_other_in_a_cycle() {
    let mut imports = imports_of_core();
    assert!(imports["roles::acceptor"].contains("effect"), "{imports:?}");
    // Removing modules without imports, again and again, leaves only cycles.
    while let Some(leaf) = imports.iter().find(|(_, used)| used.is_empty()) {
        let leaf = leaf.0.clone();
        imports.remove(&leaf);
        for used in imports.values_mut() {
            used.remove(&leaf);
        }
    }
    assert!(imports.is_empty(), "{imports:#?}");
}

#[test]
fn the_files_that_a_command_passes_exist() {
    let text = fs::read_to_string(root().join("docs/architecture.md")).unwrap();
    let (_, section) = text.split_once("## Life of a command").unwrap();
    let rows = section.lines().take_while(|line| !line.starts_with("## "));
    let listed: Vec<_> = rows.filter(|row| row.starts_with("| ")).filter_map(file_of_row).collect();
    let missing: Vec<_> = listed.iter().filter(|file| !root().join(file).is_file()).collect();
    assert!(missing.is_empty(), "docs/architecture.md lists files that do not exist: {missing:?}");
    assert!(!listed.is_empty(), "the files were not found");
}

/// The file in the second column of a table row.
fn file_of_row(row: &str) -> Option<&str> {
    row.split('`').nth(1).filter(|file| file.ends_with(".rs"))
}

/// Names that each service gives to its own types.
const SERVICE_TYPES: [&str; 5] = ["Command", "Query", "Reply", "Answer", "Event"];

/// The public type that a line declares, if any. `pub(crate)` types count too.
fn declared_type(line: &str) -> Option<&str> {
    let rest = line.trim_start().strip_prefix("pub")?;
    let rest = rest.strip_prefix("(crate)").or(rest.strip_prefix("(super)")).unwrap_or(rest);
    let (kind, rest) = rest.trim_start().split_once(' ')?;
    let declares = ["struct", "enum", "trait", "type"].contains(&kind);
    declares.then(|| rest.split(|c: char| !c.is_alphanumeric()).next()).flatten()
}

#[test]
fn no_two_types_share_a_name() {
    let mut files = Vec::new();
    for folder in ["paxos-core/src", "paxos-net/src", "paxos-actors/src", "apps"] {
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

#[test]
fn no_library_mentions_an_app() {
    let apps = fs::read_dir(root().join("apps")).unwrap();
    let apps: Vec<_> =
        apps.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    assert!(apps.iter().any(|name| name == "counter"), "{apps:?}");
    for (name, _) in LAYERS {
        let crate_folder = root().join(name);
        let sources = rust_files(&crate_folder);
        // A library may use the name of an app for a module of its own, such as `lock`.
        // "Leadership" is a common term in all crates.
        let own = |app: &str| {
            app == "leadership" || sources.iter().any(|path| path.file_stem() == Some(app.as_ref()))
        };
        let others: Vec<_> = apps.iter().filter(|app| !own(app)).collect();
        // Neither imports nor string literals may name an app.
        let texts = |line: &str| line.split('"').skip(1).step_by(2).map(str::to_owned).collect();
        let found = violations(&sources, |line| {
            let texts: Vec<String> = texts(line);
            others.iter().any(|app| {
                code(line).contains(&format!("use {app}::"))
                    || texts.iter().any(|text| names(text, app))
            })
        });
        assert_none("a library names an app", &found);
        let manifest = fs::read_to_string(crate_folder.join("Cargo.toml")).unwrap();
        // Without such a dependency, no path in the code can refer to an app.
        let key = |line: &str| line.split(['.', '=', ' ']).next().unwrap_or_default().to_owned();
        let dependencies =
            manifest.lines().filter(|line| apps.contains(&key(line)) || line.contains("apps/"));
        assert_eq!(dependencies.count(), 0, "{name} depends on an app");
    }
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

#[test]
fn the_top_level_contains_only_known_files() {
    let entries = fs::read_dir(root()).unwrap();
    let strays: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && name != "target" && !TOP.contains(&name.as_str()))
        .collect();
    assert_none("unknown files at the top level", &strays);
}

/// The ids in the first column of `docs/faults.md`.
fn ids() -> Vec<String> {
    let table = fs::read_to_string(root().join("docs/faults.md")).unwrap();
    let cells = table.lines().filter_map(|line| line.strip_prefix("| ")?.split(" |").next());
    let ids = cells.flat_map(|cell| cell.split(", ").map(str::to_lowercase));
    ids.filter(|id| id.ends_with(|c: char| c.is_ascii_digit())).collect()
}

/// Whether a test name starts with this id, alone or among other ids.
fn covers(name: &str, id: &str) -> bool {
    let is_id = |word: &&str| {
        let digits = word.trim_start_matches(|c: char| c.is_ascii_lowercase());
        !digits.is_empty() && digits.len() < word.len() && digits.parse::<u32>().is_ok()
    };
    name.split('_').take_while(is_id).any(|word| word == id)
}

#[test]
fn every_fault_in_the_table_has_a_test() {
    assert!(covers("a9_proc9_an_older_copy", "proc9") && !covers("s1_of_s2", "s2"));
    assert!(!covers("net1_loss", "net") && !covers("net13_replies", "net1"));
    let mut tests = Vec::new();
    for path in rust_files(&root()) {
        let text = fs::read_to_string(&path).unwrap();
        let mut is_test = false;
        for line in text.lines().map(str::trim) {
            let declared = line.strip_prefix("async ").unwrap_or(line).strip_prefix("fn ");
            match declared.and_then(|rest| rest.split('(').next()) {
                Some(name) if is_test => tests.push(name.to_owned()),
                Some(_) => {}
                // Other attributes and comments may stand between `#[test]` and the function.
                None if line.starts_with('#') || line.starts_with("//") => {
                    let tests = ["#[test]", "#[tokio::test", "#[actix_rt::test"];
                    is_test |= tests.iter().any(|test| line.starts_with(test));
                    continue;
                }
                None => {}
            }
            is_test = false;
        }
    }
    assert!(tests.len() > 200, "the tests were not found: {}", tests.len());
    let ids = ids();
    assert!(ids.len() > 100, "the ids were not found: {ids:?}");
    let missing: Vec<_> =
        ids.into_iter().filter(|id| !tests.iter().any(|name| covers(name, id))).collect();
    assert_none("faults without a test", &missing);
}
