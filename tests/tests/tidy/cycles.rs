//! Import cycles between the files of a library, and between its parts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::repository::{assert_none, code, root, rust_files};

/// The folders of the libraries. The simulator is a test: its files share one simulated world.
const LIBRARIES: [&str; 18] = [
    "paxos-core",
    "paxos-net",
    "paxos-actors",
    "paxos-actors/kv",
    "paxos-actors/sqlite",
    "paxos-actors/app",
    "apps/chat",
    "apps/counter",
    "apps/disk_kv",
    "apps/leadership",
    "apps/leadership/traces",
    "apps/load",
    "apps/lock",
    "apps/lock/job",
    "apps/sql",
    "paxos-actors/machines",
    "paxos-actors/testkit",
    "tests/virtual",
];

/// For each module, such as `crate::roles::acceptor`, the modules or paths that it uses.
type Imports = BTreeMap<String, BTreeSet<String>>;

fn parent(path: &str) -> &str {
    path.rsplit_once("::").map_or("", |(parent, _)| parent)
}

/// The code of each module of a crate, without its tests and its program.
fn modules(library: &str) -> BTreeMap<String, String> {
    let folder = root().join(library).join("src");
    let name = |path: &Path| {
        let path = path.strip_prefix(&folder).unwrap().with_extension("");
        let name = format!("crate::{}", path.to_str().unwrap().replace('/', "::"));
        name.trim_end_matches("::mod").trim_end_matches("::lib").to_owned()
    };
    rust_files(&folder)
        .iter()
        .map(|path| (name(path), product_code(&fs::read_to_string(path).unwrap())))
        .filter(|(name, _)| !name.contains("::tests") && name != "crate::main")
        .collect()
}

fn product_code(file: &str) -> String {
    let lines = file.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.map(code).collect::<Vec<_>>().join(" ")
}

fn absolute(module: &str, path: &str) -> String {
    match path.split_once("::") {
        Some(("crate", _)) => path.to_owned(),
        Some(("super", rest)) => absolute(parent(module), rest),
        Some(("self", rest)) => absolute(module, rest),
        _ => format!("{module}::{path}"),
    }
}

/// The module that defines an item, behind any re-exports.
fn definer(paths: &Imports, item: &str) -> String {
    let mut module = item;
    while !paths.contains_key(module) {
        module = parent(module);
    }
    let Some(name) = item[module.len()..].split("::").nth(1) else { return module.to_owned() };
    let ending = format!("::{name}");
    let is_source = |path: &&String| {
        path.ends_with(&ending) && parent(path) != module && paths.contains_key(parent(path))
    };
    match paths[module].iter().find(is_source) {
        Some(source) if paths.contains_key(source) => source.clone(),
        Some(source) => parent(source).to_owned(),
        None => module.to_owned(),
    }
}

/// A file may use what its parent module defines, for example to continue an `impl`.
fn imports(modules: &BTreeMap<String, String>) -> Imports {
    let absolute_paths = |(name, code): (&String, &String)| {
        (name.clone(), paths_in(code).iter().map(|path| absolute(name, path)).collect())
    };
    let paths: Imports = modules.iter().map(absolute_paths).collect();
    let used = |name: &str| {
        let used = paths[name].iter().map(|path| definer(&paths, path));
        used.filter(|used| used != name && used != parent(name)).collect()
    };
    paths.keys().map(|name| (name.clone(), used(name))).collect()
}

/// The imports between the files and folders directly in `src`.
fn between_parts(imports: &Imports) -> Imports {
    let part = |module: &String| module.split("::").nth(1).unwrap_or_default().to_owned();
    let mut parts = Imports::new();
    for (module, used) in imports {
        let is_other = |used: &String| *used != part(module);
        let others = used.iter().map(part).filter(is_other);
        parts.entry(part(module)).or_default().extend(others);
    }
    parts
}

/// Removing modules that use none or that none uses, again and again, leaves only cycles.
fn cycles(mut imports: Imports) -> Imports {
    loop {
        let is_used = |name: &String| imports.values().any(|used| used.contains(name));
        let end = imports.keys().find(|name| imports[*name].is_empty() || !is_used(name));
        let Some(end) = end.cloned() else { return imports };
        imports.remove(&end);
        for used in imports.values_mut() {
            used.remove(&end);
        }
    }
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
fn planted_cycles_are_found_behind_re_exports_and_between_folders() {
    let of = |files: &[(&str, &str)]| {
        imports(&files.iter().map(|(name, code)| (name.to_string(), code.to_string())).collect())
    };
    let files = of(&[
        ("crate", "pub use a::A;"),
        ("crate::a", "use super::b::B;"),
        ("crate::b", "use crate::A;"),
    ]);
    assert_eq!(Vec::from_iter(cycles(files).keys()), ["crate::a", "crate::b"]);

    let folders = of(&[
        ("crate::a::x", "use crate::b::B;"),
        ("crate::a::y", ""),
        ("crate::b", "use crate::a::y::Y;"),
    ]);
    assert_eq!(Vec::from_iter(cycles(between_parts(&folders)).keys()), ["a", "b"]);
    assert!(cycles(folders).is_empty());
}

#[test]
fn no_library_has_an_import_cycle() {
    let mut found = Vec::new();
    for library in LIBRARIES {
        let mut files = imports(&modules(library));
        // Each layer reads its old data through `legacy`, which needs the types of that layer.
        for used in files.values_mut() {
            used.retain(|module| !module.starts_with("crate::legacy"));
        }
        if library == "paxos-core" {
            assert!(files["crate::roles::acceptor"].contains("crate::protocol::effect"));
        }
        let both = [cycles(between_parts(&files)), cycles(files)];
        found
            .extend(both.iter().filter(|it| !it.is_empty()).map(|it| format!("{library}: {it:?}")));
    }
    assert_none("import cycles", &found);
}
