//! No code stays only for old programs, and no item is public without a user.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::repository::{
    assert_none, code, names, product_files, read, root, rust_files, violations,
};
use crate::sources::declared_type;

/// The text of a file without its unit tests.
fn without_tests(path: &Path) -> String {
    let mut text = fs::read_to_string(path).unwrap();
    text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
    text
}

#[test]
fn nothing_is_deprecated() {
    let keeps_old_name = |line: &str| {
        let line = code(line);
        let allows = line.contains("(deprecated") && !line.contains("rustls");
        allows || line.contains("#[deprecated") || line.contains("mod compat;")
    };
    assert_none("deprecated code", &violations(&product_files(), keeps_old_name));
}

#[test]
fn no_type_has_a_twin() {
    let shown_by_the_manual = ["ExtendedInitOptions", "LockServiceV2"];
    let is_twin = |name: &str| {
        let has_version = name.trim_end_matches(char::is_numeric).ends_with('V');
        (has_version || name.starts_with("Extended")) && !shown_by_the_manual.contains(&name)
    };
    let declares_twin = |line: &str| declared_type(line).is_some_and(is_twin);
    assert_none("twins", &violations(&product_files(), declares_twin));
}

#[test]
fn the_roles_the_gateway_and_the_client_name_no_release() {
    let folders = [
        "paxos-core/src/roles",
        "paxos-actors/src/actors/gateway",
        "paxos-net/src/client",
        "paxos-net/src/status",
    ];
    let marks = ["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "FrameworkVersion::V"];
    let mut found = Vec::new();
    for path in folders.iter().flat_map(|folder| rust_files(&root().join(folder))) {
        let file = path.strip_prefix(root()).unwrap().display().to_string();
        let text = without_tests(&path);
        if !file.contains("tests") && marks.iter().any(|mark| text.contains(mark)) {
            found.push(file);
        }
    }
    assert_none("release numbers", &found);
}

#[test]
fn another_crate_uses_each_internal_item() {
    let files = rust_files(&root());
    let mut unused = Vec::new();
    for library in ["paxos-core", "paxos-net", "paxos-actors", "paxos-actors/app"] {
        let source = root().join(library).join("src");
        let others = files.iter().filter(|path| !path.starts_with(&source));
        let others: String = others.map(|path| fs::read_to_string(path).unwrap()).collect();
        let exports = read(source.join("internal.rs"));
        let exports: String = exports.lines().map(code).collect();
        let paths = exports.split([',', ';', '}']).map(str::trim).filter(|path| !path.is_empty());
        let exported = paths.filter_map(|path| path.rsplit([':', '{', ' ']).next());
        let lone = exported.filter(|name| !names(&others, name));
        unused.extend(lone.map(|name| format!("{library}: {name}")));
    }
    assert_none("public items that only their own crate uses", &unused);
}

/// Users learn from the examples, so these may need nothing that users lack.
/// The functions and constants of the product whose names only hidden items have.
fn hidden_members() -> BTreeSet<String> {
    let mut hidden = BTreeSet::new();
    let mut visible = BTreeSet::new();
    for path in product_files() {
        let text = read(path);
        let mut is_hidden = false;
        for line in text.lines().map(str::trim) {
            let mut words = code(line).split(|c: char| !c.is_alphanumeric() && c != '_');
            words.find(|word| ["fn", "const"].contains(word));
            if let Some(name) = words.find(|word| !["fn", ""].contains(word)) {
                if is_hidden { &mut hidden } else { &mut visible }.insert(name.to_owned());
            }
            is_hidden = line == "#[doc(hidden)]" || (is_hidden && line.starts_with("#["));
        }
    }
    &hidden - &visible
}

#[test]
fn the_examples_use_only_the_public_api() {
    let hidden = hidden_members();
    assert!(hidden.contains("has_lease"), "the hidden items were not found: {hidden:?}");
    let mut found = Vec::new();
    for example in ["apps/counter", "apps/chat", "apps/lock"] {
        for path in rust_files(&root().join(example)) {
            let text: String = read(path.clone()).lines().map(code).collect();
            let private = ["paxos_core", "paxos_net", "internal"];
            let calls = |name: &&str| {
                text.contains(&format!(".{name}("))
                    || (names(&text, name)
                        && text.contains(&format!("::{name}"))
                        && !text.contains(&format!("::{name}::")))
            };
            let members = hidden.iter().map(String::as_str).filter(calls);
            let used = private.into_iter().filter(|name| names(&text, name)).chain(members);
            found.extend(used.map(|name| format!("{}: {name}", path.display())));
        }
    }
    assert_none("examples that use more than the manual shows", &found);
}
