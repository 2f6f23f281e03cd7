//! Finds the header of a CSV file among its first lines.

use super::extra_rows::are_units;
use super::sample::Form;
use super::splitter::{Splitter, is_comment};
use super::title::Title;
use crate::fields;
use crate::limits::COLUMNS_MAX;
use crate::text::TextLine;

/// The header is one of this many lines with content.
const LINES_MAX: usize = 50;

pub(crate) struct TableHeader {
    pub(super) line: usize,
    pub(super) delimiter: u8,
    pub(super) titles: Vec<String>,
    /// The cells of a row of units directly under it; empty if there is none.
    pub(super) units: Vec<String>,
    /// Whether a title can name round trips or arrivals.
    pub(crate) is_known: bool,
    /// Whether lines with content precede it.
    pub(super) follows_title: bool,
}

/// Keeps the line that most resembles a header.
#[derive(Default)]
pub(crate) struct HeaderSearch {
    best: Option<TableHeader>,
    lines: usize,
    /// The last comment before any content, with its line. It is the header if values follow it.
    comment: Option<(usize, String)>,
}

impl HeaderSearch {
    /// Considers a line. Returns whether it is a row under a known header.
    pub(crate) fn ends_at(&mut self, line: &TextLine<'_>) -> bool {
        if is_comment(line.text) && self.lines == 0 {
            self.comment = Some((line.number, line.text.replacen('#', "", 1)));
        }
        let is_empty = line
            .text
            .chars()
            .all(|character| character.is_whitespace() || ",;|\"".contains(character));
        if is_empty || is_comment(line.text) || self.lines >= LINES_MAX {
            return false;
        }
        self.lines += 1;
        if let Some(best) = self.best.as_mut().filter(|best| best.line + 1 == line.number)
            && best.take_units(line.text)
        {
            return false;
        }
        let header = TableHeader {
            follows_title: self.lines > 1,
            ..TableHeader::of(line.number, line.text)
        };
        let has_values = header.titles.iter().any(|cell| is_value(cell));
        if let Some((number, comment)) = self.comment.take()
            && has_values
        {
            self.best = Some(TableHeader::of(number, &comment)).filter(|header| header.is_known);
        }
        let Some(best) = &self.best else {
            self.best = Some(header);
            return false;
        };
        if has_values {
            return best.is_known && best.fits(line.text);
        }
        if header.rank() > best.rank() {
            self.best = Some(header);
        }
        false
    }

    pub(crate) fn into_header(self) -> Option<TableHeader> {
        self.best
    }
}

impl TableHeader {
    /// Takes the first delimiter that gives a known title, or else the first one in the line.
    fn of(line: usize, text: &str) -> TableHeader {
        let split = |delimiter: u8| {
            let titles = cells(text, delimiter);
            let is_known = titles.iter().any(|title| Title::of(title).is_measure());
            TableHeader {
                line,
                delimiter,
                titles,
                units: Vec::new(),
                is_known,
                follows_title: false,
            }
        };
        let used = || {
            b";\t,|"
                .iter()
                .filter(|delimiter| text.as_bytes().contains(delimiter))
                .map(|delimiter| split(*delimiter))
        };
        let known = used().find(|header| header.is_known && header.titles.len() > 1);
        known.or_else(|| used().next()).unwrap_or_else(|| split(b','))
    }

    /// Returns whether a line has the units of these columns. It may instead be the header itself,
    /// as `time,ms` is under a title.
    fn take_units(&mut self, line: &str) -> bool {
        let cells = cells(line, self.delimiter);
        let named = self.rank().1;
        let has_titles = cells.iter().filter(|cell| !cell.is_empty()).count() <= named
            && (self.is_known || named > 1);
        if has_titles && are_units(cells.iter().map(String::as_str)) {
            self.units = cells;
            self.is_known = true;
        }
        !self.units.is_empty()
    }

    fn rank(&self) -> (bool, usize) {
        let is_header = self.is_known && !self.titles.iter().any(|title| is_value(title));
        (is_header, self.titles.iter().filter(|title| !title.is_empty()).count())
    }

    /// Whether a line has one cell for each title. A title of the file often has a single cell, so
    /// that needs a number under it.
    fn fits(&self, line: &str) -> bool {
        let cells = cells(line, self.delimiter);
        let (is_header, named) = self.rank();
        let is_number = || fields::number(line.trim()).is_some();
        is_header
            && cells.len() == self.titles.len()
            && (2 * named > cells.len().max(2) || is_number())
    }
}

fn cells(line: &str, delimiter: u8) -> Vec<String> {
    let mut splitter = Splitter::new(delimiter);
    match splitter.split(line) {
        Ok(()) => splitter.cells().take(COLUMNS_MAX + 1).map(str::to_owned).collect(),
        Err(_) => vec![line.to_owned()],
    }
}

fn is_value(cell: &str) -> bool {
    Form::of(cell) != Form::Other
}
