//! Recognises a lack of threads or memory, and names the limits that can cause it.

use std::io::{self, ErrorKind};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// Whether the system has refused a thread or memory with this error.
pub(crate) fn is_cause_of(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::OutOfMemory)
}

/// Whether the message of a panic quotes the error with which the system refuses memory.
pub(crate) fn is_quoted_in(message: &str) -> bool {
    message.contains(&io::Error::from(Errno::NOMEM).to_string())
}

/// The cause and its remedy. The system has one error for a thread that exceeds a limit on threads,
/// and for a stack that exceeds a limit on memory.
pub(crate) fn advice() -> String {
    let limits =
        [(Resource::As, "ulimit -v", "LimitAS"), (Resource::Data, "ulimit -d", "LimitDATA")];
    let limited = limits.into_iter().find_map(|(resource, command, setting)| {
        let mebibytes = getrlimit(resource).current? >> 20;
        Some(format!("raise its limit of {mebibytes} MiB (`{command}`, or {setting} of its unit)"))
    });
    let threads = "`ulimit -u`, TasksMax of its unit, or the pids limit of its container";
    match limited {
        Some(remedy) => {
            format!("The process has too little memory or too few threads: {remedy}, or {threads}")
        }
        None => format!(
            "The process has too few threads or too little memory: raise {threads}, or free memory"
        ),
    }
}
