//! Traces of heartbeats: when each one was sent, and when it arrived. [`Trace::parse`] reads the
//! output of `ping` or a CSV file. [`PackedTrace::read`] does so in bounded memory.
//!
//! This crate is separate from the laboratory, so that the fuzzer builds only the parsers.

mod beat;
mod dates;
mod error;
mod fields;
mod format;
mod limits;
mod median;
mod numbering;
mod packed;
mod ping;
mod table;
mod text;
mod trace;

#[cfg(test)]
mod tests;

use std::io::{Cursor, Read, Seek};
use std::time::Duration;

pub use error::TraceError;
pub use limits::FILE_BYTES_MAX;
pub use packed::PackedTrace;
pub use trace::{Arrival, INTERVALS, Probe, Trace, TraceCounts};

use crate::format::Format;
use crate::text::Text;

impl Trace {
    /// The trace of these series. Without `interval`, it follows from the times of sending.
    ///
    /// # Errors
    /// If no series has two heartbeats, or if the interval is out of range or contradicts the
    /// times.
    pub fn new(probes: Vec<Vec<Probe>>, interval: Option<Duration>) -> Result<Self, TraceError> {
        PackedTrace::new(probes, interval).map(Trace::from)
    }

    /// Reads the output of `ping` or a CSV file. `interval` is the time between two
    /// heartbeats, if the user has stated it.
    ///
    /// # Errors
    /// The first line that is not understood, or why the file is no trace.
    pub fn parse(bytes: &[u8], interval: Option<Duration>) -> Result<Self, TraceError> {
        PackedTrace::read(Cursor::new(bytes), interval).map(Trace::from)
    }
}

impl PackedTrace {
    /// Reads the output of `ping` or a CSV file, from its start. This takes less memory
    /// than the size of the file plus 100 MiB. `interval` is the time between two heartbeats, if
    /// the user has stated it.
    ///
    /// # Errors
    /// The first line that is not understood, why the file is no trace, or the limit that it
    /// exceeds.
    pub fn read(
        mut file: impl Read + Seek,
        interval: Option<Duration>,
    ) -> Result<Self, TraceError> {
        if interval.is_some_and(|interval| !INTERVALS.contains(&interval)) {
            return Err(TraceError::of_file("--interval must be from 1ms to 60s"));
        }
        let mut text = Text::open(&mut file)?;
        match Format::of(&mut text)? {
            Format::Ping => ping::parse(&mut text, interval),
            Format::Table(header) => table::parse(&mut text, &header, interval),
        }
    }
}
