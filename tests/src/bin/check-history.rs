//! `check-history FILE`: checks whether the history written by `counter torture --history FILE` is
//! linearizable. Prints one line with the result. The exit code is 0 if it is, 1 if it is not, and
//! 64 if the file cannot be read.

use std::process::ExitCode;

use paxos_simulator::checkers::history_file::{HistoryError, check_history};

const NOT_LINEARIZABLE: u8 = 1;
const USAGE: u8 = 64;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [path] = arguments.as_slice() else {
        return end(
            USAGE,
            "usage: check-history FILE, written by `counter torture --history FILE`",
        );
    };
    let name = path.display();
    match std::fs::read_to_string(path) {
        Err(error) => end(USAGE, &format!("{name}: {error}")),
        Ok(text) => match check_history(&text) {
            Ok(summary) => {
                println!("{summary}");
                ExitCode::SUCCESS
            }
            Err(refusal @ HistoryError::Invalid { .. }) => {
                end(USAGE, &format!("{name}: {refusal}"))
            }
            Err(refusal @ HistoryError::NotLinearizable(_)) => {
                end(NOT_LINEARIZABLE, &format!("{name}: not linearizable: {refusal}"))
            }
        },
    }
}

fn end(code: u8, message: &str) -> ExitCode {
    eprintln!("check-history: {message}");
    ExitCode::from(code)
}
