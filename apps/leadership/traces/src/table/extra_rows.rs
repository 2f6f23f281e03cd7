//! The rows that people add to a table: units under the header, and totals.

use super::splitter::Splitter;
use super::title::{Purpose, Title};
use crate::fields;

/// Words that name a sum. Unlike the others, they are no likely names of hosts.
const TOTALS: [&str; 9] =
    ["total", "totals", "subtotal", "sum", "summe", "gesamt", "totale", "итого", "合计"];
const STATISTICS: [&str; 17] = [
    "average",
    "avg",
    "mean",
    "median",
    "min",
    "minimum",
    "max",
    "maximum",
    "count",
    "stdev",
    "stddev",
    "dev",
    "deviation",
    "summary",
    "mittelwert",
    "moyenne",
    "promedio",
];
const FILLERS: [&str; 7] = ["std", "standard", "grand", "overall", "rtt", "ms", "latency"];

/// The name of the unit in a cell such as `ms`, `[s]` or `in ms`.
fn unit_in(cell: &str) -> Option<&str> {
    let name = cell.trim_matches(['(', ')', '[', ']', ' ']).trim_start_matches("in ");
    fields::unit(name).map(|_| name)
}

/// Whether a row names a unit, and has no values.
pub(super) fn are_units<'a>(cells: impl Iterator<Item = &'a str>) -> bool {
    let mut has_unit = false;
    for cell in cells {
        if cell.starts_with(|first: char| first.is_ascii_digit()) {
            return false;
        }
        has_unit |= unit_in(cell).is_some();
    }
    has_unit
}

/// The titles with the units from a row under them.
pub(super) fn with_units(titles: &[String], units: &[String]) -> Result<Vec<String>, String> {
    let mut titles = titles.to_vec();
    for (title, cell) in titles.iter_mut().zip(units) {
        let Some(name) = unit_in(cell) else { continue };
        match Title::of(title).unit {
            None => *title = format!("{title} ({name})"),
            unit if unit == fields::unit(name) => {}
            Some(_) => return Err(format!("the unit {name} contradicts the title above it")),
        }
    }
    Ok(titles)
}

/// Whether a row sums up others: its first cell with content is a label such as `Total`.
pub(super) fn is_summary(row: &Splitter, titles: &[Title]) -> bool {
    let cells = || row.cells().zip(titles.iter().map(|title| title.purpose));
    let Some((label, purpose)) = cells().find(|(cell, _)| !cell.is_empty()) else { return false };
    if fields::has_digit(label) {
        return false;
    }
    let label = label.to_lowercase();
    let words = label.split([' ', ':', '(', ')']);
    let mut words = words.filter(|word| !word.is_empty() && !FILLERS.contains(word));
    let (Some(word), None) = (words.next(), words.next()) else { return false };
    let is_name =
        matches!(purpose, Purpose::Key | Purpose::Group | Purpose::Origin | Purpose::Peer);
    TOTALS.contains(&word) || STATISTICS.contains(&word) && (!is_name || cells().any(lacks_place))
}

/// Whether a cell is empty that would give its row a place in time.
fn lacks_place((cell, purpose): (&str, Purpose)) -> bool {
    cell.is_empty() && matches!(purpose, Purpose::Sent | Purpose::Time | Purpose::Sequence)
}
