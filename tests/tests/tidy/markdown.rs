//! Reads the parts of Markdown that the documents use.

/// The lines outside fenced code blocks.
fn prose(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_fenced = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            lines.push(line);
        }
    }
    lines
}

/// The texts between backticks.
pub fn code_spans(text: &str) -> Vec<String> {
    prose(text).join(" ").split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// The targets of inline links and images.
pub fn links(text: &str) -> Vec<String> {
    let without_code: String = prose(text).join(" ").split('`').step_by(2).collect();
    let targets = without_code.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    targets.map(|(target, _)| target.to_owned()).collect()
}

/// The names by which links refer to the headings.
pub fn anchors(text: &str) -> Vec<String> {
    let anchor = |heading: &str| {
        let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    };
    prose(text).into_iter().filter(|line| line.starts_with('#')).map(anchor).collect()
}

/// The cells of each row, in all tables whose first column has this title.
pub fn rows(text: &str, title: &str) -> Vec<Vec<String>> {
    let header = format!("| {title} |");
    let tables = text.split("\n\n").filter(|block| block.starts_with(&header));
    let rows: Vec<_> = tables.flat_map(|table| table.lines().skip(2)).map(cells).collect();
    assert!(!rows.is_empty(), "no table begins with {header}");
    rows
}

/// The cells of all tables. An escaped `|` does not end a cell, and becomes `/`.
pub fn all_cells(text: &str) -> Vec<String> {
    let rows = prose(text).into_iter().map(str::trim).filter(|line| line.starts_with('|'));
    rows.flat_map(|row| cells(&row.replace("\\|", "/"))).collect()
}

fn cells(row: &str) -> Vec<String> {
    row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()
}

#[test]
fn code_contains_neither_links_nor_headings() {
    let text = "## A `b`, c\n[`d`](e#f) `g[0](h)`\n```sh\n# [i](j) `k`\n```\n![l](m)";
    assert_eq!(links(text), ["e#f", "m"]);
    assert_eq!(anchors(text), ["a-b-c"]);
    assert_eq!(code_spans(text), ["b", "d", "g[0](h)"]);
}
