//! Progress messages with timestamps, for demos and load tests.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use crate::cli::escape::escape_text;
use crate::cli::output::{Output, write_line};

/// Prints events to stdout, each with the time since the start. Prints nothing with `-o json`, so
/// that stdout contains only the result.
#[derive(Clone, Debug)]
pub struct Timeline {
    start: Instant,
    shown: bool,
}

impl Timeline {
    /// Starts the timeline now.
    pub fn start(output: &Output) -> Timeline {
        Timeline { start: Instant::now(), shown: output.is_text() }
    }

    /// Prints an event.
    ///
    /// # Errors
    /// If stdout cannot be written, for example because the pipe is closed.
    pub fn print(&self, event: impl Display) -> io::Result<()> {
        let line = with_timestamp(self.start.elapsed(), event);
        if self.shown { write_line(&escape_text(&line)) } else { Ok(()) }
    }
}

/// Formats a number with commas between thousands: 12,345.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn with_timestamp(elapsed: Duration, event: impl Display) -> String {
    format!("{:>8.3} s  {event}", elapsed.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grouped_separates_thousands() {
        let texts = [0, 999, 1_000, 12_345, 1_234_567].map(grouped);
        assert_eq!(texts, ["0", "999", "1,000", "12,345", "1,234,567"]);
    }

    #[test]
    fn timestamps_are_aligned() {
        assert_eq!(with_timestamp(Duration::from_millis(1234), "a"), "   1.234 s  a");
        assert_eq!(with_timestamp(Duration::from_millis(12_345), "b"), "  12.345 s  b");
    }
}
