//! Command output: results on stdout, as text or as JSON with one object per line.

use std::fmt::Display;
use std::io::{self, Write};
use std::thread;

use clap::{ArgAction, Args, ValueEnum};
use paxos_actors::internal::{Versioned, WithSource};
use paxos_core::ReadLevel;
use paxos_net::{ReadSource, VariableError, Variables};
use serde::Serialize;

use crate::cli::escape::{escape_json, escape_text};
use crate::cli::exit::Exit;
use crate::cli::signals::{stdout_closed, unless_stopped};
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

    /// Like [`Output::result`], for two texts that are JSON already.
    pub(crate) fn json_result(&self, text: &str, object: &str) -> io::Result<()> {
        write_line(&escape_json(if self.is_text() { text } else { object }))
    }

    /// Like [`Output::result`], for the answer to a query. In JSON, the same object also has the
    /// source of the answer. Stderr gets the source if the answer may be old, or with `--verbose`.
    /// An empty text is not printed.
    ///
    /// # Errors
    /// If stdout cannot be written.
    pub fn answer(&self, text: &str, body: &impl Serialize, source: ReadSource) -> io::Result<()> {
        self.mention(source);
        if self.is_text() && text.is_empty() {
            Ok(())
        } else {
            self.result(text, &WithSource { answer: body, source })
        }
    }

    /// Writes the source of an answer to stderr, if that answer may be old, or with `--verbose`.
    pub(crate) fn mention(&self, source: ReadSource) {
        if source.level == ReadLevel::Stale || self.verbose > 0 {
            self.message(source);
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

    /// Writes a warning to stderr, also with `--quiet`. Unlike a message, it is never dropped: this
    /// waits for as long as stderr blocks.
    pub fn warning(text: impl Display) {
        stderr::warn_and_wait(&escape_text(&text.to_string()));
    }

    /// Waits up to 500 ms until all messages are written. The end of [`Program::run_with`] does
    /// this too, so only a process that ends in another way needs it.
    ///
    /// [`Program::run_with`]: crate::Program::run_with
    pub fn flush() {
        stderr::flush();
    }

    /// Runs `work` until it completes, until SIGINT or SIGTERM arrives, or until the reader of
    /// stdout goes away, as `grep -m1` does after its match. A watch would notice that only at its
    /// next event.
    ///
    /// # Errors
    /// The errors of `work`.
    pub async fn while_read(
        &self,
        work: impl Future<Output = anyhow::Result<Exit>>,
    ) -> anyhow::Result<Exit> {
        tokio::select! {
            exit = unless_stopped(work) => exit,
            () = stdout_closed() => Ok(Exit::ClosedPipe),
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

    #[test]
    fn grouped_separates_thousands() {
        let texts = [0, 999, 1_000, 12_345, 1_234_567].map(grouped);
        assert_eq!(texts, ["0", "999", "1,000", "12,345", "1,234,567"]);
    }
}
