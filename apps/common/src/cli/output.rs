//! Command output: results on stdout, as text or as JSON with one object per line.

use std::fmt::Display;
use std::io::{self, Write};
use std::thread;

use clap::{ArgAction, Args, ValueEnum};
use paxos_actors::internal::Versioned;
use paxos_net::{VariableError, Variables};
use serde::Serialize;

use crate::cli::escape::{escape_json, escape_text};
use crate::cli::stderr;

/// The format of results, and how much is logged to stderr.
#[derive(Args, Clone, Debug, Default)]
pub struct Output {
    /// Output format: text, or JSON with one object per line
    #[arg(short = 'o', long = "output", value_enum, value_name = "text|json")]
    #[arg(default_value = "text", hide_possible_values = true)]
    #[arg(global = true, help_heading = "Output")]
    pub form: OutputFormat,

    /// Print only errors to stderr
    #[arg(short, long, global = true, help_heading = "Output", conflicts_with = "verbose")]
    pub quiet: bool,

    /// Format of the log on stderr: text, or JSON with one object per line [env: PAXOS_LOG_FORMAT]
    /// [default: text]
    #[arg(long, value_enum, value_name = "text|json")]
    #[arg(default_value = default_log_format(), hide_default_value = true)]
    #[arg(hide_possible_values = true, global = true, help_heading = "Output")]
    pub log: OutputFormat,

    /// Log more to stderr; repeat for trace output
    #[arg(short, long, global = true, help_heading = "Output", action = ArgAction::Count)]
    pub verbose: u8,
}

/// The format of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// For people.
    #[default]
    Text,
    /// For programs: one JSON object per line.
    Json,
}

impl OutputFormat {
    /// The default of `--log`.
    pub(crate) fn of_log_variable() -> Result<Self, VariableError> {
        let name = "PAXOS_LOG_FORMAT";
        let Some(text) = Variables::ENVIRONMENT.text(name) else { return Ok(OutputFormat::Text) };
        Self::from_str(&text, true).map_err(|_| VariableError::new(name, "write text or json"))
    }
}

/// The check of the variables before each command reports an invalid value.
fn default_log_format() -> &'static str {
    if OutputFormat::of_log_variable() == Ok(OutputFormat::Json) { "json" } else { "text" }
}

impl Output {
    /// Whether results are printed as text.
    pub fn is_text(&self) -> bool {
        self.form == OutputFormat::Text
    }

    /// Writes one result to stdout: `text`, or `body` as a JSON object with `"v":1`. Both get
    /// escapes for control characters.
    ///
    /// # Errors
    /// If stdout cannot be written, for example because the pipe is closed.
    pub fn result(&self, text: impl Display, body: &impl Serialize) -> io::Result<()> {
        match self.form {
            OutputFormat::Text => write_line(&escape_text(&text.to_string())),
            OutputFormat::Json => write_line(&escape_json(&json(body)?)),
        }
    }

    /// Writes a note: as text to stderr, or as a JSON object to stdout.
    ///
    /// # Errors
    /// If stdout cannot be written.
    pub fn note(&self, text: impl Display, body: &impl Serialize) -> io::Result<()> {
        match self.form {
            OutputFormat::Text => self.message(text),
            OutputFormat::Json => write_line(&escape_json(&json(body)?))?,
        }
        Ok(())
    }

    /// Writes a message to stderr, unless `--quiet` is given.
    pub fn message(&self, text: impl Display) {
        if !self.quiet {
            stderr::write(format!("{}\n", escape_text(&text.to_string())));
        }
    }
}

/// A JSON object on one line, with `"v":1` as its first field.
///
/// # Errors
/// If `body` cannot be encoded.
pub fn json(body: &impl Serialize) -> io::Result<String> {
    Ok(Versioned::of(body).to_json()?)
}

/// Writes a line to stdout and flushes it, so that a pipe receives it immediately.
///
/// # Errors
/// If stdout cannot be written.
pub fn write_line(line: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{line}")?;
    stdout.flush()
}

/// Writes to stdout from a thread of its own, and ignores errors: a closed stdout, a full pipe or
/// a lack of threads must not stop the node.
pub(crate) fn announce(text: String) {
    let started = thread::Builder::new().spawn(move || {
        let mut stdout = io::stdout().lock();
        stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()).ok();
    });
    if let Err(error) = started {
        stderr::write(format!(
            "warning: the system provides no thread to write to stdout: {error}. Check the limits \
             on memory and threads\n"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Value<'a> {
        name: &'a str,
        value: u64,
    }

    #[test]
    fn json_starts_with_the_version_and_keeps_field_order() {
        let text = json(&Value { name: "hits", value: 2 }).unwrap();
        assert_eq!(text, r#"{"v":1,"name":"hits","value":2}"#);
    }

    #[test]
    fn a_bare_number_becomes_the_field_value() {
        assert_eq!(json(&7).unwrap(), r#"{"v":1,"value":7}"#);
    }
}
