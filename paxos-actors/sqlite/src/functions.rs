//! Replaces the SQL functions that would differ between nodes, or escape the limits.
//!
//! SQLite does not ask the authorizer about a function in the default of a column. So those that
//! are not allowed fail when they run.

use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::Null;
use rusqlite::{Connection, Error, Result, params_from_iter};

use crate::budget::VALUE_MAX;
use crate::ffi;
use crate::guard::{CallGuard, SharedGuard};
use crate::values::{StoredValue, hash_value, size_of_value};

/// Adds its arguments to the digest: the number of a table, the event, the number of computed keys,
/// and values of a row and of its index entries.
pub(crate) const ADD_TO_DIGEST: &str = "paxos_store_changed";

/// They show the history of a connection, the build of SQLite, or addresses in memory.
const REFUSED: [(&str, i32); 11] = [
    ("changes", 0),
    ("total_changes", 0),
    ("sqlite_compileoption_get", 1),
    ("sqlite_compileoption_used", 1),
    ("sqlite_source_id", 0),
    ("fts3_tokenizer", 1),
    ("fts3_tokenizer", 2),
    ("fts5_locale", 2),
    ("rtreecheck", -1),
    ("load_extension", 1),
    ("subtype", 1),
];

/// Their time grows with the product of the lengths of their arguments.
const QUADRATIC: [(&str, i32); 6] =
    [("instr", 2), ("replace", 3), ("trim", 2), ("ltrim", 2), ("rtrim", 2), ("unhex", 2)];

/// The same. SQLite uses no index for a replaced one, so queries keep the original.
const PATTERNS: [(&str, i32); 3] = [("like", 2), ("like", 3), ("glob", 2)];

/// A byte of `randomblob` counts as much as a comparison of this many pairs of bytes.
const RANDOM_BYTE_PAIRS: u64 = 64;

pub(crate) fn install(connection: &Connection, guard: &SharedGuard) -> Result<()> {
    ffi::drop_other_modules(connection);
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, arguments) in REFUSED {
        connection.create_scalar_function(name, arguments, flags, move |_| -> Result<Null> {
            Err(failed(format!("{name}() is not allowed: it could differ between nodes")))
        })?;
    }
    count_pairs(connection, guard, &QUADRATIC)?;
    let shared = guard.clone();
    connection.create_scalar_function("random", 0, flags, move |_| {
        let mut bytes = [0; 8];
        fill_random(&mut shared.lock(), &mut bytes)?;
        // As in SQLite, `abs` of the result does not overflow.
        Ok(i64::from_le_bytes(bytes).max(-i64::MAX))
    })?;
    let shared = guard.clone();
    connection.create_scalar_function("randomblob", 1, flags, move |call| blob(&shared, call))?;
    let shared = guard.clone();
    connection.create_scalar_function(ADD_TO_DIGEST, -1, flags, move |call| {
        let arguments = || (0..call.len()).map(|index| call.get_raw(index));
        let mut guard = shared.lock();
        guard.add_to_digest(arguments().fold(0, hash_value));
        let is_deleted = arguments().nth(1) == Some("DELETE".into());
        let bytes = arguments().skip(3).map(size_of_value).sum();
        if is_deleted || guard.on_written(bytes, call.get::<u32>(2)? as usize) {
            Ok(Null)
        } else {
            Err(failed("the command writes too much".to_owned()))
        }
    })
}

/// For the connection of commands.
pub(crate) fn count_patterns(connection: &Connection, guard: &SharedGuard) -> Result<()> {
    count_pairs(connection, guard, &PATTERNS)
}

/// Lets each function count its work first, and then run as the original in an empty database.
fn count_pairs(
    connection: &Connection,
    guard: &SharedGuard,
    functions: &[(&str, i32)],
) -> Result<()> {
    let plain = Arc::new(Mutex::new(Connection::open_in_memory()?));
    let flags = FunctionFlags::SQLITE_UTF8
        | FunctionFlags::SQLITE_INNOCUOUS
        | FunctionFlags::SQLITE_DETERMINISTIC;
    for &(name, count) in functions {
        let select = format!("SELECT {name}({})", vec!["?"; count as usize].join(","));
        let guard = guard.clone();
        let plain = plain.clone();
        connection.create_scalar_function(name, count, flags, move |call| {
            let arguments = || (0..call.len()).map(|index| call.get_raw(index));
            let mut sizes = arguments().map(|value| size_of_value(value) as u64);
            let pairs = sizes.next().unwrap_or(0).saturating_mul(sizes.sum());
            if !guard.lock().spend_pairs(pairs) {
                return Err(failed("the arguments are too long".to_owned()));
            }
            let plain = plain.lock();
            plain.set_limit(Limit::SQLITE_LIMIT_LENGTH, result_max(&guard.lock()))?;
            let mut original = plain.prepare_cached(&select)?;
            original.query_row(params_from_iter(arguments()), |row| {
                row.get_ref(0).map(StoredValue::from)
            })
        })?;
    }
    Ok(())
}

/// Release 0.3.0 checked the length of a result only after it was built.
fn result_max(guard: &CallGuard) -> i32 {
    if guard.has_old_rules { i32::MAX } else { guard.length_max().max(8 * VALUE_MAX as i32) }
}

fn blob(guard: &SharedGuard, call: &Context<'_>) -> Result<Vec<u8>> {
    let length = call.get::<f64>(0).unwrap_or(1.0).max(1.0) as u64;
    let mut guard = guard.lock();
    if length > guard.length_max() as u64 {
        guard.refuse_long_value();
    }
    if guard.outcome.violation.is_some() || !guard.spend_pairs(length * RANDOM_BYTE_PAIRS) {
        return Err(failed("string or blob too big".to_owned()));
    }
    let mut bytes = vec![0; length as usize];
    fill_random(&mut guard, &mut bytes).map(|()| bytes)
}

fn fill_random(guard: &mut CallGuard, bytes: &mut [u8]) -> Result<()> {
    guard.random.fill(bytes).map_err(|error| failed(format!("no random numbers: {error}")))
}

fn failed(reason: String) -> Error {
    Error::UserFunctionError(reason.into())
}
