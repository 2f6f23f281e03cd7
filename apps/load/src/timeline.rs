//! Progress messages with timestamps, for demos and load tests.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use paxos_app::internal::{escape_text, write_line};
use paxos_app::output::Output;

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

fn with_timestamp(elapsed: Duration, event: impl Display) -> String {
    format!("{:>8.3} s  {event}", elapsed.as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_aligned() {
        assert_eq!(with_timestamp(Duration::from_millis(1234), "a"), "   1.234 s  a");
        assert_eq!(with_timestamp(Duration::from_millis(12_345), "b"), "  12.345 s  b");
    }
}
