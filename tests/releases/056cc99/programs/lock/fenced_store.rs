//! A store that is protected by fencing tokens: it stores the highest token that it has seen, and
//! rejects requests with a lower one. So a former holder that was suspended and does not know that
//! it lost the lock cannot write.
//!
//! ```text
//! lock run journal -- sh -c 'fenced_store FILE $PAXOS_LOCK_TOKEN "some text"'
//! ```
//!
//! Exit code 0: written. Exit code 1: rejected because the token is stale.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [path, token, text] = arguments.as_slice() else {
        return fail("usage: fenced_store FILE TOKEN TEXT", 64);
    };
    let Ok(token) = token.parse() else { return fail("a token is a number", 64) };
    match write(path, token, text) {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(seen)) => {
            fail(&format!("rejected: token {token} is stale, the highest is {seen}"), 1)
        }
        Err(error) => fail(&format!("{path}: {error}"), 74),
    }
}

/// Appends a line, or returns the highest token if that is higher than `token`.
fn write(path: &str, token: u64, text: &str) -> io::Result<Option<u64>> {
    let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
    // The file lock makes compare and append one step, so no stale writer can get in between.
    file.lock()?;
    match highest(&mut file)? {
        Some(seen) if seen > token => Ok(Some(seen)),
        _ => {
            writeln!(file, "{token} {}", text.replace('\n', " "))?;
            file.sync_data()?;
            Ok(None)
        }
    }
}

/// The highest token so far. Tokens never decrease, so it is in the last line.
fn highest(file: &mut File) -> io::Result<Option<u64>> {
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    Ok(text.lines().next_back().and_then(|line| line.split(' ').next()?.parse().ok()))
}

fn fail(message: &str, code: u8) -> ExitCode {
    writeln!(io::stderr(), "fenced_store: {message}").ok();
    ExitCode::from(code)
}
