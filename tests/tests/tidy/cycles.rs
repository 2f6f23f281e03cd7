//! Import cycles between modules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::repository::{code, root, rust_files};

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
        // The re-export of the old names of a module is no use of them.
        let lines = text.lines().filter(|line| !line.starts_with("pub use crate::compat::in_"));
        let text = lines.map(code).collect::<Vec<_>>().join(" ");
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
