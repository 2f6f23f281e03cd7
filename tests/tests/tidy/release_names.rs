//! The documents describe the present, so only a few of them name a release.

use crate::links::{documents, findings};
use crate::repository::{assert_none, read, root};

/// The documents that may name a release.
const EXCEPTIONS: [&str; 5] = [
    "CHANGELOG.md",
    "docs/operate/upgrading.md",
    // For contributors: the stored formats, and the tests of upgrades.
    "docs/internals/old-fields.md",
    "docs/internals/storage-format.md",
    "tests/releases/README.md",
];

/// Products that can have our versions. A number after one of these words is not our release.
const OTHER_PRODUCTS: [&str; 5] = ["hiqlite", "mdbook", "omnipaxos", "openraft", "raft-rs"];

/// The numbers and commits of all releases in the changelog.
struct Releases {
    numbers: Vec<String>,
    commits: Vec<String>,
}

impl Releases {
    fn of(changelog: &str) -> Self {
        let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
        let numbers = headings.filter(|heading| heading.starts_with(char::is_numeric));
        let commits =
            changelog.lines().filter_map(|line| line.strip_prefix("Commit ")?.strip_suffix('.'));
        Releases {
            numbers: numbers.map(str::to_owned).collect(),
            commits: commits.map(str::to_owned).collect(),
        }
    }

    /// The words of a text that name a release. An address such as 10.0.1.0 is one word, and so is
    /// `mdbook@0.5.0`.
    fn named_in(&self, text: &str) -> Vec<String> {
        let text = text.to_lowercase();
        let words = text.split(|c: char| !c.is_alphanumeric() && !".-@".contains(c));
        let mut found = Vec::new();
        let mut previous = "";
        for word in words.map(|word| word.trim_matches('.')).filter(|word| !word.is_empty()) {
            let is_number = self.numbers.iter().any(|number| number == word.trim_matches('v'));
            let is_commit = self.commits.iter().any(|commit| word.starts_with(commit.as_str()));
            if is_commit || (is_number && !OTHER_PRODUCTS.contains(&previous)) {
                found.push(word.to_owned());
            } else if previous == "first" && word == "release" {
                found.push("first release".to_owned());
            }
            previous = word;
        }
        found
    }
}

#[test]
fn only_the_changelog_and_the_page_on_upgrading_name_a_release_to_users() {
    let releases = Releases::of(&read("CHANGELOG.md"));
    assert!(releases.numbers.len() >= 6, "the numbers were not found: {:?}", releases.numbers);
    assert!(releases.commits.len() >= 6, "the commits were not found: {:?}", releases.commits);
    let mut pages = documents();
    pages.retain(|path| !EXCEPTIONS.iter().any(|name| *path == root().join(name)));
    assert_none("names of releases", &findings(&pages, |_, text| releases.named_in(text)));
}

#[test]
fn releases_are_found_and_other_numbers_are_not() {
    let releases = Releases::of("## 0.1.0\n\nCommit 0123abc.\n\n## The first release\n");
    let ours = "Since 0.1.0. The first\nrelease, `--rev 0123abcd`, (v0.1.0)";
    assert_eq!(releases.named_in(ours), ["0.1.0", "first release", "0123abcd", "v0.1.0"]);
    let others = "0.0.0.0:8400, 10.0.1.0, 0.1.0.7, 0.1 s, etcd 3.4.23, raft-rs 0.1.0, tool@0.1.0";
    assert_none("other numbers", &releases.named_in(others));
}
