//! Every invariant of the roles names what tests it, and every assertion or check of a role has an
//! invariant and a planted edit.

use std::collections::BTreeSet;
use std::path::PathBuf;

use paxos_simulator::checkers::CHECKERS;

use crate::repository::{assert_none, code, read, root, rust_files, violations};

fn role_files() -> Vec<PathBuf> {
    rust_files(&root().join("paxos-core/src/roles"))
}

/// The paragraphs of comments that begin with "Invariant", each as one line.
fn invariants(source: &str) -> Vec<String> {
    let comment = |line: &str| {
        let text = line.trim_start().strip_prefix("//").unwrap_or_default();
        text.trim_start_matches(['/', '!']).trim().to_owned()
    };
    let lines: Vec<String> = source.lines().map(comment).collect();
    let paragraphs = lines.split(String::is_empty).map(|lines| lines.join(" "));
    paragraphs.filter(|text| text.starts_with("Invariant") || text.contains(" Invariant")).collect()
}

/// Each name in backticks after "Checked by", with the word before it.
fn cited(invariant: &str) -> Vec<(&str, &str)> {
    let (_, citation) = invariant.split_once("Checked by").unwrap_or_default();
    let parts: Vec<&str> = citation.split('`').collect();
    let pairs = parts.as_chunks().0.iter();
    pairs.map(|[text, name]| (text.split_whitespace().last().unwrap_or_default(), *name)).collect()
}

/// The texts with which the calls of a function begin.
fn first_arguments(source: &str, function: &str) -> Vec<String> {
    let start = format!("{function}(");
    let calls = source.split(&start).skip(1);
    let texts = calls.filter_map(|call| call.trim_start().strip_prefix('"')?.split('"').next());
    texts.map(str::to_owned).collect()
}

/// The names of the assertions and checks of the roles.
fn checks() -> BTreeSet<String> {
    let sources: String = role_files().iter().map(read).collect();
    let code: String = sources.lines().map(code).collect();
    let functions = ["assert_invariant", "check_invariant"];
    functions.iter().flat_map(|function| first_arguments(&code, function)).collect()
}

#[test]
fn every_invariant_of_the_roles_names_what_tests_it() {
    let invariants: Vec<_> = role_files().iter().flat_map(|path| invariants(&read(path))).collect();
    assert!(invariants.len() > 15, "the invariants were not found: {invariants:?}");
    let checks = checks();
    let folders = ["paxos-core", "tests/tests/tidy"].map(|folder| root().join(folder));
    let tests: String = folders.iter().flat_map(|folder| rust_files(folder)).map(read).collect();
    let exists = |(kind, name): &(&str, &str)| match *kind {
        "checker" => CHECKERS.contains(name),
        "test" => tests.contains(&format!("fn {name}()")),
        _ => checks.contains(*name),
    };
    let is_untested = |invariant: &&String| {
        let cited = cited(invariant);
        cited.is_empty() || !cited.iter().all(exists)
    };
    let untested: Vec<_> = invariants.iter().filter(is_untested).cloned().collect();
    assert_none("invariants without \"Checked by\", or with an unknown name after it", &untested);

    let citations = invariants.iter().flat_map(|invariant| cited(invariant));
    let names: BTreeSet<_> = citations.map(|(_, name)| name.to_owned()).collect();
    let unnamed: Vec<_> = checks.difference(&names).cloned().collect();
    assert_none("assertions and checks that no invariant names", &unnamed);
}

#[test]
fn every_assertion_and_check_of_the_roles_has_a_planted_edit() {
    let edited = first_arguments(&read("tests/search/planted-edits"), "breaking");
    assert_eq!(checks(), edited.into_iter().collect());
}

#[test]
fn the_detectors_call_no_library_function_for_floats() {
    let functions = "ln ln_1p log log2 log10 exp exp2 exp_m1 powf powi sqrt cbrt hypot tanh atanh";
    let calls = |line: &str| {
        let mut forms =
            functions.split(' ').flat_map(|name| [format!(".{name}("), format!("f64::{name}")]);
        forms.any(|form| code(line).contains(&form))
    };
    let files = rust_files(&root().join("paxos-core/src/roles/election/detector"));
    assert_none("calls whose result can differ between machines", &violations(&files, calls));
}
