//! The lines of a file, one at a time. A parser can pass over them several times.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};

use crate::error::TraceError;
use crate::limits::{self, LINE_BYTES_MAX};
use encoding_rs::{Decoder, UTF_8};
use paxos_core::internal::without_bom;

/// The line ends follow from this many bytes at the start.
const HEAD_BYTES: usize = 64 << 10;

pub(crate) trait Seekable: Read + Seek {}

impl<T: Read + Seek> Seekable for T {}

pub(crate) struct Text<'a> {
    reader: BufReader<io::Take<&'a mut dyn Seekable>>,
    /// The size when the file was opened. Later additions of a running `ping` are not read.
    bytes: u64,
    /// An upper bound of the number of lines.
    pub(crate) lines: usize,
    /// It obeys a byte order mark. Without one, it reads UTF-8, and the ASCII of a code page.
    decoder: Decoder,
    line_end: u8,
    number: usize,
    /// Decoded text, of which the first `taken` bytes belong to earlier lines.
    decoded: String,
    taken: usize,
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
        if matches!(head, [0, 1..=255, ..] | [1..=255, 0, ..]) {
            let text = "it has zero bytes: save it as UTF-8, or as UTF-16 with a byte order mark";
            return Err(TraceError::of_file(text.to_owned()));
        }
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
        Ok(Text {
            reader,
            bytes,
            lines: lines + 1,
            decoder: UTF_8.new_decoder(),
            line_end,
            number: 0,
            decoded: String::new(),
            taken: 0,
        })
    }

    /// Begins a pass.
    pub(crate) fn rewind(&mut self) -> Result<(), TraceError> {
        self.reader.consume(self.reader.buffer().len());
        self.reader.get_mut().set_limit(self.bytes);
        self.decoder = UTF_8.new_decoder();
        self.number = 0;
        self.decoded.clear();
        self.taken = 0;
        self.reader.get_mut().get_mut().rewind().map_err(unreadable)
    }

    pub(crate) fn next_line(&mut self) -> Result<Option<TextLine<'_>>, TraceError> {
        self.number += 1;
        let line_end = char::from(self.line_end);
        let length = loop {
            let rest = &self.decoded[self.taken..];
            let length = rest.len();
            if let Some(at) = rest.find(line_end) {
                break at + 1;
            }
            if length > LINE_BYTES_MAX || !self.decode_more().map_err(unreadable)? {
                break length;
            }
        };
        if length > LINE_BYTES_MAX {
            return Err(TraceError::at(self.number, "this line is longer than 64 KiB"));
        }
        // Files that were joined have several byte order marks.
        let text = without_bom(&self.decoded[self.taken..][..length]);
        self.taken += length;
        let line = TextLine {
            number: self.number,
            text: text.trim_end_matches(['\r', '\n']),
            is_complete: text.ends_with(line_end),
        };
        Ok((!text.is_empty()).then_some(line))
    }

    /// Returns false at the end of the file.
    fn decode_more(&mut self) -> io::Result<bool> {
        self.decoded.drain(..self.taken);
        self.taken = 0;
        let chunk = self.reader.fill_buf()?;
        // A byte becomes at most one replacement character, and some bytes may be pending.
        self.decoded.reserve(3 * chunk.len() + 16);
        let (_, read, _) = self.decoder.decode_to_string(chunk, &mut self.decoded, false);
        self.reader.consume(read);
        Ok(read > 0)
    }
}

fn unreadable(error: io::Error) -> TraceError {
    TraceError::of_file(error.to_string())
}
