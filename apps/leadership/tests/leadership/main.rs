//! Tests of the command line of `leadership`. `tests/system/soak/comparison` checks more results
//! with a release build.
#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod planted;
mod record;
mod replay;
mod run;

use std::process::Command;

/// The exit code, stdout and stderr of a command.
fn leadership(arguments: &[&str]) -> (i32, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_leadership")).args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// The stdout of a command that must succeed.
fn stdout_of(arguments: &[&str]) -> String {
    let (code, stdout, stderr) = leadership(arguments);
    assert_eq!(code, 0, "{arguments:?}: {stderr}");
    stdout
}
