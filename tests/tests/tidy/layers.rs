//! The top level of the repository, and what each library may use.

use std::fs;

use crate::repository::{assert_none, code, names, root, rust_files, violations};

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

#[test]
fn the_top_level_contains_only_known_files() {
    let entries = fs::read_dir(root()).unwrap();
    let strays: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && name != "target" && !TOP.contains(&name.as_str()))
        .collect();
    assert_none("unknown files at the top level", &strays);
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

#[test]
fn the_applier_and_the_rule_of_admission_know_no_actor_and_no_router() {
    let sources = root().join("paxos-actors/src");
    let mut files = rust_files(&sources.join("applier"));
    files.push(sources.join("runtime/admission.rs"));
    let found = violations(&files, |line| {
        ["actix", "tokio", "actors", "router"].iter().any(|word| names(code(line), word))
            && !line.contains("LOG_TARGET")
    });
    assert_none("the simulator could not run this code", &found);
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
        // "Leadership" and "clients" are common terms in all crates.
        let own = |app: &str| {
            ["leadership", "clients"].contains(&app)
                || sources.iter().any(|path| path.file_stem() == Some(app.as_ref()))
        };
        let others: Vec<_> = apps.iter().filter(|app| !own(app)).collect();
        // Neither imports nor string literals may name an app.
        let texts = |line: &str| line.split('"').skip(1).step_by(2).map(str::to_owned).collect();
        let found = violations(&sources, |line| {
            if !line.contains('"') && !line.contains("use ") {
                return false;
            }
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
