//! The lines of a file, one at a time. A parser can pass over them several times.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use crate::error::TraceError;
use crate::limits::{self, LINE_BYTES_MAX};

/// The encoding and the line ends follow from this many bytes at the start.
const HEAD_BYTES: usize = 64 << 10;

pub(crate) trait Seekable: Read + Seek {}

impl<T: Read + Seek> Seekable for T {}

pub(crate) struct Text<'a> {
    reader: BufReader<io::Take<&'a mut dyn Seekable>>,
    /// The size when the file was opened. Later additions of a running `ping` are not read.
    bytes: u64,
    /// An upper bound of the number of lines.
    pub(crate) lines: usize,
    /// Decodes a unit of UTF-16. Without it, the file has UTF-8 or a code page. The parsers need
    /// only the ASCII of a code page.
    utf16: Option<fn([u8; 2]) -> u16>,
    line_end: u8,
    number: usize,
    raw: Vec<u8>,
    decoded: String,
}

pub(crate) struct TextLine<'a> {
    /// From 1.
    pub(crate) number: usize,
    pub(crate) text: &'a str,
    /// Whether it has a line end. The buffer of a killed process ends anywhere.
    pub(crate) is_complete: bool,
}

impl<'a> Text<'a> {
    /// Refuses a file beyond the limits, before any line is parsed.
    pub(crate) fn open(source: &'a mut dyn Seekable) -> Result<Self, TraceError> {
        let bytes = source.seek(SeekFrom::End(0)).map_err(unreadable)?;
        limits::check_size(bytes)?;
        source.rewind().map_err(unreadable)?;
        let mut reader = BufReader::with_capacity(HEAD_BYTES, Read::take(source, bytes));
        let head = reader.fill_buf().map_err(unreadable)?;
        let utf16 = utf16_of(head);
        let line_end = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
        let mut lines = 0;
        loop {
            let chunk = reader.fill_buf().map_err(unreadable)?;
            let length = chunk.len();
            if length == 0 {
                break;
            }
            lines += chunk.iter().filter(|byte| **byte == line_end).count();
            limits::check_lines(lines, bytes)?;
            reader.consume(length);
        }
        let (raw, decoded) = Default::default();
        Ok(Text { reader, bytes, lines: lines + 1, utf16, line_end, number: 0, raw, decoded })
    }

    /// Begins a pass.
    pub(crate) fn rewind(&mut self) -> Result<(), TraceError> {
        self.reader.consume(self.reader.buffer().len());
        self.reader.get_mut().set_limit(self.bytes);
        self.number = 0;
        self.reader.get_mut().get_mut().rewind().map_err(unreadable)
    }

    pub(crate) fn next_line(&mut self) -> Result<Option<TextLine<'_>>, TraceError> {
        self.decoded.clear();
        self.number += 1;
        self.decode_line().map_err(unreadable)?;
        if self.raw.len() > LINE_BYTES_MAX {
            return Err(TraceError::at(self.number, "this line is longer than 64 KiB"));
        }
        // Files that were joined have several byte order marks.
        let text = self.decoded.trim_start_matches('\u{feff}');
        let is_complete = text.ends_with(char::from(self.line_end));
        let line = TextLine {
            number: self.number,
            text: text.trim_end_matches(['\r', '\n']),
            is_complete,
        };
        Ok((!text.is_empty()).then_some(line))
    }

    fn decode_line(&mut self) -> io::Result<()> {
        self.raw.clear();
        let mut reader = (&mut self.reader).take(LINE_BYTES_MAX as u64 + 2);
        let Some(unit) = self.utf16 else {
            reader.read_until(self.line_end, &mut self.raw)?;
            self.decoded.push_str(&String::from_utf8_lossy(&self.raw));
            return Ok(());
        };
        while reader.read_until(self.line_end, &mut self.raw)? > 0 {
            // The byte of the line end can be either half of a unit.
            if self.raw.len() % 2 == 1 {
                (&mut reader).take(1).read_to_end(&mut self.raw)?;
            }
            if self.raw.last_chunk().is_some_and(|last| unit(*last) == u16::from(self.line_end)) {
                break;
            }
        }
        let units = self.raw.as_chunks().0.iter().copied().map(unit);
        let characters = char::decode_utf16(units);
        self.decoded
            .extend(characters.map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER)));
        Ok(())
    }
}

/// Without a byte order mark, UTF-16 shows in the zeros of its ASCII characters.
fn utf16_of(head: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    let units = head.as_chunks::<2>().0;
    let has_zeros = |half: usize| {
        let is_ascii = |unit: &&[u8; 2]| unit[half] == 0 && unit[1 - half] != 0;
        units.iter().filter(is_ascii).count() > units.len() / 8
    };
    match head {
        [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
        _ if has_zeros(1) => Some(u16::from_le_bytes),
        _ if has_zeros(0) => Some(u16::from_be_bytes),
        _ => None,
    }
}

fn unreadable(error: io::Error) -> TraceError {
    TraceError::of_file(error.to_string())
}
