//! Why a file is no trace.

use thiserror::Error;

/// An error quotes at most this many characters of the input.
const QUOTE_MAX: usize = 60;

/// Why a file is no trace.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{}{what}", line.map_or(String::new(), |line| format!("line {line}: ")))]
pub struct TraceError {
    /// The line, from 1; `None` if the error concerns the whole file.
    pub line: Option<usize>,
    /// What is wrong.
    pub what: String,
}

impl TraceError {
    pub(crate) fn at(line: usize, what: impl Into<String>) -> Self {
        TraceError { line: Some(line), what: what.into() }
    }

    pub(crate) fn of_file(what: impl Into<String>) -> Self {
        TraceError { line: None, what: what.into() }
    }
}

/// A part of the input for a message: in quotes, shortened, and with control characters escaped.
pub(crate) fn quote(text: &str) -> String {
    let start: String = text.chars().take(QUOTE_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}

/// The note for a last line that has no line end, and is not understood.
pub(crate) fn incomplete(line: usize) -> String {
    format!("Line {line} is incomplete, and was left out.")
}
