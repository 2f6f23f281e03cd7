//! Each alert, each finding and each check of `doctor` has one complete runbook.

use std::collections::BTreeMap;

use paxos_net::{HealthFinding, Symptom};
use serde_json::json;

use crate::markdown;
use crate::repository::{assert_none, read};

const PAGE: &str = "docs/operate/runbooks.md";

const HEALTH: &str = "docs/reference/health.md";

/// Each of these begins a paragraph of a runbook, in this order.
const PARTS: [&str; 3] = ["**Meaning:**", "**First command:** `", "**Remedy:**"];

/// `doctor` uses these checks only for findings, which have their own runbooks.
const CHECKS_OF_FINDINGS: [&str; 3] = ["backup", "disk", "quorum"];

/// A section with a heading of the third level.
struct Runbook {
    anchor: String,
    text: String,
}

impl Runbook {
    /// The names in its lines such as "- Alert `PaxosNodeDown`: ...".
    fn names(&self, kind: &str) -> Vec<String> {
        let start = format!("- {kind} `");
        let names = self.text.lines().filter_map(|line| line.strip_prefix(&start)?.split_once('`'));
        names.map(|(name, _)| name.to_owned()).collect()
    }

    fn is_complete(&self) -> bool {
        let has_name =
            ["Alert", "Finding", "Check"].iter().any(|kind| !self.names(kind).is_empty());
        let mut paragraphs = self.text.split("\n\n");
        has_name && PARTS.iter().all(|part| paragraphs.any(|text| text.starts_with(part)))
    }
}

fn runbooks(page: &str) -> Vec<Runbook> {
    let runbook = |section: &str| {
        let text = format!("### {}", section.split("\n## ").next().unwrap());
        Runbook { anchor: markdown::anchors(&text).remove(0), text }
    };
    page.split("\n### ").skip(1).map(runbook).collect()
}

/// The anchor of the runbook for each name of this kind.
fn documented(kind: &str) -> BTreeMap<String, String> {
    let mut anchors = BTreeMap::new();
    for runbook in runbooks(&read(PAGE)) {
        for name in runbook.names(kind) {
            let other = anchors.insert(name.clone(), runbook.anchor.clone());
            assert_eq!(other, None, "{name} has two runbooks");
        }
    }
    anchors
}

/// The variants of an enum without fields before the text `end`, in snake case and sorted.
fn variants(file: &str, name: &str, end: &str) -> Vec<String> {
    let source = read(file);
    let (_, rest) = source.split_once(&format!("enum {name} {{")).unwrap();
    let (body, _) = rest.split_once(end).unwrap();
    let lines = body.lines().map(str::trim).filter(|line| line.starts_with(char::is_uppercase));
    let mut names: Vec<_> = lines.map(|line| snake_case(line.trim_end_matches(','))).collect();
    names.sort();
    names
}

fn snake_case(name: &str) -> String {
    let mut result = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !result.is_empty() {
            result.push('_');
        }
        result.push(letter.to_ascii_lowercase());
    }
    result
}

/// How the page on health links a name to its runbook.
fn link(name: &str, anchor: &str) -> String {
    format!("[`{name}`](../operate/runbooks.md#{anchor})")
}

#[test]
fn every_alert_links_to_its_runbook() {
    let rules = read("apps/monitoring/alerts.yml");
    let mut linked = BTreeMap::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let url = rule.lines().find_map(|line| line.trim().strip_prefix("runbook_url: "));
        linked.insert(name.to_owned(), url.unwrap_or("no runbook_url").to_owned());
    }
    let mut expected = documented("Alert");
    for anchor in expected.values_mut() {
        *anchor = format!("{PAGE}#{anchor}");
    }
    assert_eq!(linked, expected);
}

#[test]
fn the_findings_are_those_of_the_code() {
    // Users see the further symptoms only as the checks of `doctor`.
    let symptoms = variants("paxos-net/src/wire/finding.rs", "Symptom", "// Only `doctor`");
    assert_eq!(documented("Finding").into_keys().collect::<Vec<_>>(), symptoms);
}

#[test]
fn the_checks_are_those_of_doctor() {
    let mut checks =
        variants("paxos-actors/app/src/subcommands/doctor/findings.rs", "Check", "\n}");
    checks.retain(|name| !CHECKS_OF_FINDINGS.contains(&name.as_str()));
    let documented = documented("Check");
    assert_eq!(documented.keys().cloned().collect::<Vec<_>>(), checks);

    let health = read(HEALTH);
    let links = documented.iter().map(|(name, anchor)| link(name, anchor));
    let missing: Vec<_> = links.filter(|link| !health.contains(link.as_str())).collect();
    assert_none("links that the page on health lacks", &missing);
}

#[test]
fn every_finding_is_listed_with_its_severity_and_its_runbook() {
    let mut expected = BTreeMap::<String, Vec<String>>::new();
    for (name, anchor) in documented("Finding") {
        let symptom: Symptom = serde_json::from_value(json!(name)).unwrap();
        let severity = json!(HealthFinding::new(symptom, None, "").severity);
        let cell = format!("`{}`", severity.as_str().unwrap());
        expected.entry(cell).or_default().push(link(&name, &anchor));
    }
    let mut listed = BTreeMap::<String, Vec<String>>::new();
    for row in markdown::rows(&read(HEALTH), "usual severity") {
        listed.insert(row[0].clone(), row[1].split(", ").map(str::to_owned).collect());
    }
    assert_eq!(listed, expected);
}

#[test]
fn every_runbook_has_a_name_a_meaning_a_first_command_and_a_remedy() {
    let mut incomplete = runbooks(&read(PAGE));
    incomplete.retain(|runbook| !runbook.is_complete());
    let anchors: Vec<_> = incomplete.into_iter().map(|runbook| runbook.anchor).collect();
    assert_none("incomplete runbooks", &anchors);
}

#[test]
fn incomplete_runbooks_are_found() {
    let parts = ["- Alert `A`: a", "**Meaning:** b", "**First command:** `c`", "**Remedy:** d"];
    let is_complete = |parts: &[&str]| {
        let page = format!("\n### One\n\n{}\n\n## Next\n\n**Remedy:** e", parts.join("\n\n"));
        runbooks(&page)[0].is_complete()
    };
    assert!(is_complete(&parts));
    for missing in parts {
        let rest: Vec<_> = parts.into_iter().filter(|part| *part != missing).collect();
        assert!(!is_complete(&rest), "{missing}");
    }
}
