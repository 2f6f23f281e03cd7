//! Tells the errors that every node gets from the faults of one machine.

use std::io;

use paxos_actors::database::DatabaseDamage;
use paxos_actors::internal::StoreDiskError;
use rusqlite::ffi::{SQLITE_AUTH, SQLITE_CORRUPT, SQLITE_IOERR_SHMSIZE};
use rusqlite::{Error, ErrorCode};

use crate::ffi;
use crate::guard::{CallGuard, CallPhase, TOO_COMPLEX};

/// Notes what an error of a statement means for its call. Returns the error for the service.
pub(crate) fn classify(
    error: Error,
    guard: &mut CallGuard,
    changes_schema: bool,
    is_rolled_back: bool,
) -> Error {
    let error = match error {
        Error::SqlInputError { error, msg, .. } => Error::SqliteFailure(error, Some(msg)),
        error => error,
    };
    let Some(cause) = error.sqlite_error() else { return error };
    let text = error.to_string();
    let has_heap_limit = guard.is_query() || matches!(guard.phase, CallPhase::Compiling(_));
    guard.outcome.lacks_function |= text.contains("function");
    match cause.code {
        _ if ffi::take_failed_allocation() && !guard.is_query() => {
            guard.outcome.fault.get_or_insert_with(|| io::ErrorKind::OutOfMemory.into());
        }
        // The machine has denied nothing, so this is a limit. Without one of memory, a text of
        // SQLite's own may have been too long.
        ErrorCode::OutOfMemory => {
            guard.outcome.has_long_value |= !has_heap_limit && guard.outcome.violation.is_none();
            guard.refuse_at_limit(TOO_COMPLEX.to_owned());
        }
        ErrorCode::TooBig if guard.budget().is_some() => guard.refuse_long_value(),
        // A query writes only temporary files.
        ErrorCode::DiskFull if !ffi::take_failed_write() || guard.is_query() => {
            guard.refuse(text.clone());
        }
        // SQLite reports a new definition that it cannot read as damage. It may just be too long.
        ErrorCode::DatabaseCorrupt
            if changes_schema && text.contains("malformed database schema") =>
        {
            guard.outcome.has_long_value |= guard.outcome.violation.is_none();
            guard.refuse_at_limit(text.clone());
        }
        _ if is_of_machine(cause) => {
            guard.outcome.fault.get_or_insert_with(|| fault(cause, text.clone()));
        }
        _ => {}
    }
    if is_rolled_back && guard.outcome.has_written {
        guard.refuse(text.clone());
    }
    guard.outcome.violation.as_deref().filter(|reason| *reason != text).map_or(error, violation)
}

/// The message of an error, without the text of its statement.
pub(crate) fn message(error: Error) -> String {
    match error {
        Error::SqlInputError { msg, .. } => msg,
        error => error.to_string(),
    }
}

/// An error of the store's own statements.
pub(crate) fn failed(error: Error) -> io::Error {
    let codes = error.sqlite_error().map(|error| (error.code, error.extended_code.get()));
    if matches!(codes, Some((ErrorCode::NotADatabase, _) | (_, SQLITE_CORRUPT))) {
        return DatabaseDamage::new(error).into();
    }
    match error.sqlite_error() {
        Some(cause) if is_of_machine(cause) => fault(cause, error.to_string()),
        _ => io::Error::other(error),
    }
}

/// The error that a service gets once its call must be refused.
pub(crate) fn violation(reason: &str) -> Error {
    Error::SqliteFailure(rusqlite::ffi::Error::new(SQLITE_AUTH), Some(reason.to_owned()))
}

/// An error of the machine. Statements can cause `SQLITE_BUSY`, so it may be that of a command.
fn fault(cause: &rusqlite::ffi::Error, text: String) -> io::Error {
    if cause.code == ErrorCode::DatabaseBusy {
        io::Error::other(text)
    } else {
        io::Error::new(kind_of(cause), StoreDiskError(text))
    }
}

/// The index of the write-ahead log has an error of its own if it cannot grow.
fn kind_of(error: &rusqlite::ffi::Error) -> io::ErrorKind {
    match (error.code, error.extended_code.get()) {
        (ErrorCode::DiskFull, _) | (_, SQLITE_IOERR_SHMSIZE) => io::ErrorKind::StorageFull,
        _ => io::ErrorKind::Other,
    }
}

/// If one node alone gets another error, the nodes raise the alarm for different replies.
fn is_of_machine(error: &rusqlite::ffi::Error) -> bool {
    match error.code {
        // The other kinds are indexes that disagree with their tables. Statements can cause that.
        ErrorCode::DatabaseCorrupt => error.extended_code.get() == SQLITE_CORRUPT,
        ErrorCode::SystemIoFailure
        | ErrorCode::DiskFull
        | ErrorCode::CannotOpen
        | ErrorCode::PermissionDenied
        | ErrorCode::ReadOnly
        | ErrorCode::NotADatabase
        | ErrorCode::NoLargeFileSupport
        | ErrorCode::DatabaseBusy
        | ErrorCode::FileLockingProtocolFailed => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use paxos_actors::internal::is_of_disk;
    use rusqlite::ffi::{SQLITE_BUSY, SQLITE_CANTOPEN, SQLITE_IOERR_READ};

    use super::*;

    #[test]
    fn no_command_is_blamed_for_an_error_of_the_disk() {
        for code in [SQLITE_IOERR_READ, SQLITE_CANTOPEN, SQLITE_CORRUPT, SQLITE_BUSY] {
            let error = || Error::SqliteFailure(rusqlite::ffi::Error::new(code), None);
            let mut guard = CallGuard::default();
            classify(error(), &mut guard, false, false);
            for fault in [guard.outcome.fault.take().unwrap(), failed(error())] {
                assert_eq!(is_of_disk(&fault), code != SQLITE_BUSY, "{fault}");
            }
        }
    }
}
