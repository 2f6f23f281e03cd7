//! Splits a line of a CSV file into cells.

use std::io::{Cursor, SeekFrom};

use csv::{Position, ReaderBuilder, StringRecord};

/// Splits one line at a time, so that an open quote cannot swallow the rest of the file.
pub(super) struct Splitter {
    reader: csv::Reader<Cursor<Vec<u8>>>,
    record: StringRecord,
}

impl Splitter {
    pub(super) fn new(delimiter: u8) -> Self {
        let mut builder = ReaderBuilder::new();
        builder.delimiter(delimiter).has_headers(false).flexible(true);
        let mut reader = builder.from_reader(Cursor::default());
        // Otherwise the first seek would read a header.
        reader.set_headers(StringRecord::new());
        Splitter { reader, record: StringRecord::new() }
    }

    pub(super) fn split(&mut self, line: &str) -> Result<(), &'static str> {
        let buffer = self.reader.get_mut().get_mut();
        buffer.clear();
        buffer.extend_from_slice(line.trim_start_matches('\r').as_bytes());
        buffer.push(b'\n');
        let sought = self.reader.seek_raw(SeekFrom::Start(0), Position::new());
        let read = sought.and_then(|()| self.reader.read_record(&mut self.record));
        if read.is_err() || self.record.as_slice().contains('\n') {
            return Err("a quote does not end in its line");
        }
        if line.trim_start_matches('\r').contains('\r') && !line.contains('"') {
            return Err("this line has a carriage return within it: use one kind of line end");
        }
        Ok(())
    }

    /// The cells of the last line.
    pub(super) fn cells(&self) -> impl ExactSizeIterator<Item = &str> {
        (0..self.record.len()).map(|place| self.cell(place))
    }

    pub(super) fn cell(&self, place: usize) -> &str {
        // The reader keeps the quotes of a cell that has a space before them.
        self.record.get(place).unwrap_or("").trim().trim_matches('"')
    }
}

/// A spreadsheet can name its delimiter in a first line, and writes `#N/A` for a missing value.
pub(super) fn is_comment(line: &str) -> bool {
    let line = line.trim_start_matches([' ', '"']);
    (line.starts_with('#') && !line.starts_with("#N/A")) || line.starts_with("sep=")
}
