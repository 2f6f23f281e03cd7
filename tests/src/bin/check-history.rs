//! `check-history FILE`: checks whether the history written by `counter torture --history FILE` is
//! linearizable. Two checkers judge it: that of the simulator, and the search of another project.
//! Prints one line with the result. The exit code is 0 if both accept the history, 1 if one rejects
//! it or does not finish, and 64 if the file cannot be read.

use std::process::ExitCode;

use paxos_simulator::checkers::history_file::{check_history, read_calls};
use paxos_tests::searched_history::{SearchLimits, search};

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
    let text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) => return end(USAGE, &format!("{name}: {error}")),
    };
    let calls = match read_calls(&text) {
        Ok(calls) => calls,
        Err(error) => return end(USAGE, &format!("{name}: {error}")),
    };
    let reasons = match (check_history(&text), search(&calls, SearchLimits::default())) {
        (Ok(summary), Ok(())) => {
            println!("{summary}");
            return ExitCode::SUCCESS;
        }
        (Ok(_), Err(failure)) => failure.to_string(),
        (Err(refusal), Ok(())) => refusal.to_string(),
        (Err(refusal), Err(failure)) => format!("{refusal}; {failure}"),
    };
    end(NOT_LINEARIZABLE, &format!("{name}: not linearizable: {reasons}"))
}

fn end(code: u8, message: &str) -> ExitCode {
    eprintln!("check-history: {message}");
    ExitCode::from(code)
}
