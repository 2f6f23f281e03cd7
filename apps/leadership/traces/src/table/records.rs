//! A pass over the rows of a CSV file.

use super::extra_rows::is_summary;
use super::header::TableHeader;
use super::splitter::{Splitter, is_comment};
use super::status::{Fate, fate_of};
use super::title::Title;
use crate::error::{TraceError, incomplete};
use crate::text::Text;

pub(super) struct Cells<'a> {
    pub(super) line: usize,
    /// The number of repeated headers before it. Files that were joined have them.
    pub(super) part: usize,
    /// The number of empty lines directly before it.
    pub(super) empty_lines: usize,
    cells: &'a Splitter,
}

impl Cells<'_> {
    pub(super) fn cell(&self, place: usize) -> &str {
        self.cells.cell(place)
    }
}

/// Passes up to `most` rows to `visit`. Returns notes about the lines that it has left out.
pub(super) fn for_each(
    text: &mut Text<'_>,
    header: &TableHeader,
    most: usize,
    mut visit: impl FnMut(&Cells<'_>) -> Result<(), String>,
) -> Result<Vec<String>, TraceError> {
    let mut splitter = Splitter::new(header.delimiter);
    let width = header.titles.len();
    let mut rows = 0;
    let mut part = 0;
    let mut empty_lines = 0;
    let titles: Vec<_> = header.titles.iter().map(|title| Title::of(title)).collect();
    let mut notes = Vec::new();
    text.rewind()?;
    while let Some(line) = text.next_line()?
        && rows < most
    {
        if line.number <= header.line || is_comment(line.text) {
            continue;
        }
        splitter.split(line.text).map_err(|what| TraceError::at(line.number, what))?;
        let count = splitter.cells().len();
        // A script may end the row of a failure after its message.
        let is_short =
            count < width && splitter.cells().last().and_then(fate_of) != Some(Fate::Lost);
        if splitter.cells().all(str::is_empty) {
            empty_lines += 1;
        } else if splitter.cells().eq(header.titles.iter().map(String::as_str)) {
            part += 1;
            empty_lines = 0;
        } else if splitter.cells().eq(header.units.iter().map(String::as_str)) {
            continue;
        } else if is_summary(&splitter, &titles) {
            if notes.is_empty() {
                notes.push(format!(
                    "Totals and averages, as in line {}, are left out.",
                    line.number
                ));
            }
        } else if count < width && !line.is_complete {
            notes.push(incomplete(line.number));
        } else if is_short || splitter.cells().skip(width).any(|cell| !cell.is_empty()) {
            let what = format!("{count} fields, but the header has {width}");
            return Err(TraceError::at(line.number, what));
        } else {
            let record = Cells { line: line.number, part, empty_lines, cells: &splitter };
            visit(&record).map_err(|what| TraceError::at(line.number, what))?;
            rows += 1;
            empty_lines = 0;
        }
    }
    Ok(notes)
}
