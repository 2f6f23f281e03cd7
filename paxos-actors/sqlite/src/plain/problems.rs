//! All that keeps a file from moving into a store.

use std::fmt::Display;
use std::io;

use paxos_core::internal::printable;

/// Further problems are only counted.
const LISTED_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct FileProblems {
    lines: Vec<String>,
    unlisted: u64,
}

impl FileProblems {
    pub(super) fn add(&mut self, place: impl Display, reason: impl Display) {
        let line = printable(format_args!("{place}: {reason}"));
        if self.lines.len() >= LISTED_MAX {
            self.unlisted += 1;
        } else if !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(super) fn into_result(mut self) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        if self.unlisted > 0 {
            self.lines.push(format!("and {} more", self.unlisted));
        }
        Err(invalid(format!(
            "correct the following, and try again:\n  {}",
            self.lines.join("\n  ")
        )))
    }
}

/// An error that the user must correct.
pub(crate) fn invalid(reason: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason.to_string())
}
