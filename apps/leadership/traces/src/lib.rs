//! Traces of heartbeats: when each one was sent, and when it arrived. [`Trace::parse`] reads the
//! output of `ping` or a CSV file. [`PackedTrace::read`] does so in bounded memory.
//!
//! This crate is separate from the laboratory, so that the fuzzer builds only the parsers.
//!
//! A file is in UTF-8, in UTF-16 with a byte order mark, or in a code page, with any line ends. A
//! file that is ambiguous or too large gives a [`TraceError`]. Requests before the first and after
//! the last reply do not count.
//!
//! # The output of ping
//!
//! The form of a line decides, so the language does not matter. On Linux, macOS, the BSDs and
//! BusyBox, a reply has a sequence number and a time, and a missing number is a loss. On Windows,
//! a reply has a time, where `<1ms` counts as 0.5 ms, and a line without one is a loss.
//!
//! - Duplicated or reordered replies, prompts, warnings and several runs with the same interval
//!   need no editing.
//! - A line can begin with a time from `-D`, `--apple-time`, `ts`, `date`, the journal or a script.
//!   If that time has fractions of a second, it counts as the arrival of the reply.
//! - Without such exact times, the interval between two pings comes from the summary of Linux,
//!   from times in whole seconds that span at least 10 s, or from the caller. The default is 1 s.
//! - On Windows, the number of lines must agree with the statistics. Windows sends nothing while it
//!   waits for a reply, so only exact times show the length of an outage.
//! - `-q`, `-f` and a size below 16 bytes print no round trips, and a loop of `ping -c 1` has no
//!   series. These are refused, as are `fping` and `psping`.
//!
//! # CSV files
//!
//! A header names the columns, and a title can precede it. Commas, semicolons, tabs or `|` separate
//! them. Lines with `#` are comments. A number can have a decimal comma.
//!
//! | column | some other names | meaning |
//! |---|---|---|
//! | `rtt` | `latency`, `response_time`, `ping` | the round trip; without a unit, in ms |
//! | `received` | `arrived` | the arrival, by the clock of the receiver |
//! | `sent` | `time`, `timestamp` | when it was sent; the clocks may differ and drift |
//! | `sequence` | `seq`, `icmp_seq` | the number of the heartbeat |
//! | `status` | `result`, `success`, `error`, `packet_loss` | whether it arrived |
//! | `from`, `to`, `series` | `host`, `target`, `source`, `url` | the link or the run of the row |
//! | `link_timeout` | | the timeout of QUIC on the link, as `leadership record` writes it |
//!
//! - A file needs `rtt`, or `received` with `sequence` or `sent`. Without any time, it needs an
//!   interval from the caller.
//! - The name of a time ends with its unit: `_s`, `_ms`, `_us` or `_ns`, or as in `RTT (ms)`. The
//!   units can also be in a row under the header, and a round trip can have its own, as in `12 ms`.
//! - Without a unit, `sent` and `received` are Unix times, dates with a time, or times of day. Day
//!   and month are read in the order that keeps the rows closest together.
//! - A time such as `46146.395833` is a date of a spreadsheet, in days. It needs 5 decimals for
//!   whole seconds, and 8 for milliseconds.
//! - A column `value`, as Zabbix exports it, has no known unit. Name it `rtt_s` or `rtt_ms`.
//! - With other names, the values decide. A column of times is `sent`, and the only column in ms
//!   that does not rise steadily is `rtt`.
//! - A mean such as `avg_rtt` counts as one ping, if there is no other round trip. A row that
//!   reports a partial loss is an error, because it does not show which pings were lost.
//!
//! Each of these is a loss:
//!
//! - a row with the status of a failure, such as `timeout`, `down` or `false`
//! - a row with an unknown status that only has round trips of 0, or one recurring long time
//! - a round trip that is no time, such as an empty one, `-1`, `*` or `NaN`
//! - a round trip of 0 without a status, if the link is too slow for a rounded 0
//! - a missing sequence number
//! - a gap in the times, if the link has neither numbers nor rows for losses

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
