//! The links and file names in the documents lead somewhere.

use std::path::{Path, PathBuf};

use crate::markdown;
use crate::repository::{assert_none, files, read, root, rust_files};

/// Endings of files in the repository. Others, such as `.toml`, also name the files of a cluster.
const SOURCE_ENDINGS: [&str; 7] = [".rs", ".md", ".py", ".js", ".script", ".yml", ".png"];

pub fn documents() -> Vec<PathBuf> {
    let mut found = files(&root());
    found.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    assert!(found.contains(&root().join("README.md")), "the documents were not found");
    found
}

/// The links to a missing file or heading. Links to other sites are not followed.
fn broken_links(document: &Path, text: &str) -> Vec<String> {
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = match file {
            "" => document.to_owned(),
            file => document.parent().unwrap().join(file),
        };
        let has_anchor = || markdown::anchors(&read(&target)).iter().any(|name| name == anchor);
        target.exists() && (anchor.is_empty() || has_anchor())
    };
    let mut links = markdown::links(text);
    links.retain(|link| !link.contains("://") && !resolves(link));
    links
}

/// The words of a text that look like relative paths, without patterns and placeholders.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    text.split(|c: char| c.is_whitespace() || "`\"'(),;".contains(c))
        .map(|word| word.trim_end_matches(['.', ':']))
        .filter(move |word| word.chars().all(is_plain))
        .filter(|word| !["/", "./", "../"].iter().any(|start| word.starts_with(start)))
}

/// Whether a path begins with a top-level folder of the repository.
fn starts_at_root(path: &str) -> bool {
    path.split_once('/').is_some_and(|(top, _)| top != "target" && root().join(top).is_dir())
}

fn has_source_ending(path: &str) -> bool {
    SOURCE_ENDINGS.iter().any(|ending| path.ends_with(ending) && path != *ending)
}

/// The names in a text that are not the end of the path of any of these files or their folders.
fn missing_files(text: &str, files: &[PathBuf]) -> Vec<String> {
    let code = markdown::code_spans(text).join(" ");
    let full = paths(text).filter(|path| starts_at_root(path));
    let short = paths(&code).filter(|path| !starts_at_root(path) && has_source_ending(path));
    let exists = |name: &str| {
        files.iter().flat_map(|file| file.ancestors()).any(|path| path.ends_with(name))
    };
    let missing = full.chain(short).filter(|name| !root().join(name).exists() && !exists(name));
    missing.map(str::to_owned).collect()
}

/// The findings of a check in each of these files, with the name of the file.
pub fn findings(files: &[PathBuf], check: impl Fn(&Path, &str) -> Vec<String>) -> Vec<String> {
    let mut found = Vec::new();
    for path in files {
        let name = path.strip_prefix(root()).unwrap().display();
        found.extend(check(path, &read(path)).iter().map(|what| format!("{name}: {what}")));
    }
    found
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    assert_none("broken links", &findings(&documents(), broken_links));
}

/// The pages below a folder, and whether the README of that folder links to each.
fn listing(folder: &str) -> Vec<(String, bool)> {
    let folder = root().join(folder);
    let index = read(folder.join("README.md"));
    let mut pages = Vec::new();
    for path in documents().iter().filter(|path| !path.ends_with("README.md")) {
        if let Ok(name) = path.strip_prefix(&folder) {
            let name = name.display().to_string();
            let is_listed = index.contains(&format!("]({name})"));
            pages.push((name, is_listed));
        }
    }
    pages
}

#[test]
fn the_index_lists_every_page_except_those_for_contributors() {
    for (name, is_listed) in listing("docs") {
        assert_eq!(is_listed, !name.starts_with("internals/"), "{name} in the index");
    }
}

#[test]
fn the_guide_for_contributors_lists_each_of_its_pages() {
    for (name, is_listed) in listing("docs/internals") {
        assert!(is_listed, "the guide lacks {name}");
    }
}

#[test]
fn every_file_that_a_document_names_exists() {
    let files = files(&root());
    assert_none("missing files", &findings(&documents(), |_, text| missing_files(text, &files)));
}

#[test]
fn every_test_that_a_guarantee_links_to_exists() {
    let page = read("docs/learn/guarantees.md");
    let links = page.split("[`").filter_map(|rest| rest.split_once(')')?.0.split_once("`]("));
    let mut tests: Vec<_> = links.filter(|(_, file)| file.ends_with(".rs")).collect();
    assert!(tests.len() >= 10, "the tests were not found: {tests:?}");
    tests.retain(|(name, file)| {
        !read(Path::new("docs/learn").join(file)).contains(&format!("fn {name}("))
    });
    assert!(tests.is_empty(), "missing tests: {tests:?}");
}

#[test]
fn every_document_that_a_comment_names_exists() {
    let documents = documents();
    let found = findings(&rust_files(&root()), |_, text| {
        let comments = text.lines().filter(|line| line.trim_start().starts_with("//"));
        let lines = comments.filter(|line| line.contains(".md"));
        let missing = lines.flat_map(|line| missing_files(line, &documents));
        missing.filter(|name| name.ends_with(".md")).collect()
    });
    assert_none("missing documents", &found);
}

#[test]
fn the_rust_code_of_every_document_is_compiled() {
    let compiled = read("tests/manual/src/lib.rs");
    let followed = read("tests/manual/tutorial");
    let found = findings(&documents(), |path, text| {
        let name = path.strip_prefix(root()).unwrap().display();
        let is_missing = text.contains("```rust")
            && !compiled.contains(&format!("../{name}\""))
            && !followed.contains(&format!("\"{name}\""));
        is_missing.then(|| "add it to tests/manual".to_owned()).into_iter().collect()
    });
    assert_none("code that is not compiled", &found);
}

#[test]
fn broken_links_are_found() {
    let text = "[a](#manual) [b](#gone) [c](docs) [d](gone.md) [e](README.md#gone)";
    let found = broken_links(&root().join("README.md"), text);
    assert_eq!(found, ["#gone", "gone.md", "README.md#gone"]);
}

#[test]
fn missing_files_are_found() {
    let text = "`tidy/links.rs`, `inks.rs`, `D/cluster.toml`, `.ci/run`\n```\ntests/gone -x\n```";
    assert_eq!(missing_files(text, &files(&root())), ["tests/gone", "inks.rs"]);
}
