//! Every known mistake in the manual has a test.

use std::fs;

use crate::repository::{assert_none, root, rust_files};

/// The ids in the first column of `tests/search/docs/faults.md`.
fn ids() -> Vec<String> {
    let table = fs::read_to_string(root().join("tests/search/docs/faults.md")).unwrap();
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
