//! Runs a command and returns its output.

use std::ffi::OsStr;
use std::process::{Command, Output};

use crate::processes::binary::COUNTER;
use crate::processes::process::app_command;
use crate::processes::wait::TIMEOUT;

/// The exit code and the output of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandOutput {
    /// The exit code. `None` if the command was ended by a signal.
    pub code: Option<i32>,
    /// The text on stdout: the results.
    pub stdout: String,
    /// The text on stderr: errors, warnings and logs.
    pub stderr: String,
}

impl From<&Output> for CommandOutput {
    fn from(output: &Output) -> CommandOutput {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        CommandOutput { code: output.status.code(), stdout, stderr }
    }
}

impl CommandOutput {
    /// Asserts that the command succeeded. Returns its stdout without the last line break.
    ///
    /// # Panics
    /// If the exit code is not 0.
    #[track_caller]
    pub fn assert_ok(&self) -> &str {
        assert_eq!(self.code, Some(0), "{self:?}");
        self.stdout.trim_end_matches('\n')
    }

    /// `Some` if the command succeeded, for [`until`](super::until).
    pub fn ok(&self) -> Option<()> {
        (self.code == Some(0)).then_some(())
    }

    /// Asserts that the command failed with this exit code. Returns its stderr without the last
    /// line break.
    ///
    /// # Panics
    /// If the exit code differs.
    #[track_caller]
    pub fn assert_failed(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{self:?}");
        self.stderr.trim_end_matches('\n')
    }

    /// Asserts that the command failed with this exit code, and that its stderr contains each of
    /// these texts.
    ///
    /// # Panics
    /// If the exit code differs or a text is missing.
    #[track_caller]
    pub fn assert_error(&self, code: i32, texts: &[&str]) {
        let stderr = self.assert_failed(code);
        for text in texts {
            assert!(stderr.contains(text), "no {text:?} in: {stderr}");
        }
    }
}

/// Runs the counter in a directory without a cluster file, and waits until it exits.
///
/// # Panics
/// If it cannot be started.
pub fn run<A: AsRef<OsStr>>(arguments: impl IntoIterator<Item = A>) -> CommandOutput {
    run_app(COUNTER, arguments)
}

/// Runs an app in a directory without a cluster file, and waits until it exits.
///
/// # Panics
/// If it cannot be started.
pub fn run_app<A: AsRef<OsStr>>(
    name: &str,
    arguments: impl IntoIterator<Item = A>,
) -> CommandOutput {
    run_command(app_command(name, arguments))
}

/// Runs a command and waits until it exits.
///
/// # Panics
/// If it cannot be started.
pub fn run_command(command: Command) -> CommandOutput {
    let output = assert_cmd::Command::from_std(command).timeout(TIMEOUT).output();
    CommandOutput::from(&output.expect("an app can be run"))
}
