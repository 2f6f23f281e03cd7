//! Replaces the SQL functions that would differ between nodes.
//!
//! SQLite does not ask the authorizer about a function in the default of a column. So those that
//! are not allowed fail when they run.

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::Null;
use rusqlite::{Connection, Error, Result};
use twox_hash::XxHash3_64;

use crate::ffi;
use crate::guard::{SharedGuard, hash_value};

/// Adds its arguments to the digest.
pub(crate) const ADD_TO_DIGEST: &str = "paxos_store_changed";

/// They show the history of a connection, the build of SQLite, or addresses in memory.
const REFUSED: [(&str, i32); 10] = [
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
];

/// `randomblob` counts one step for this many bytes.
const RANDOM_BYTES_PER_STEP: u64 = 16;

pub(crate) fn install(connection: &Connection, guard: &SharedGuard) -> Result<()> {
    ffi::drop_other_modules(connection);
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, arguments) in REFUSED {
        connection.create_scalar_function(name, arguments, flags, move |_| -> Result<Null> {
            Err(failed(format!("{name}() is not allowed: it could differ between nodes")))
        })?;
    }
    let shared = guard.clone();
    connection.create_scalar_function("random", 0, flags, move |_| {
        // As in SQLite, `abs` of the result does not overflow.
        Ok((draw(&mut shared.lock().random) as i64).max(-i64::MAX))
    })?;
    let shared = guard.clone();
    connection.create_scalar_function("randomblob", 1, flags, move |call| blob(&shared, call))?;
    let shared = guard.clone();
    connection.create_scalar_function(ADD_TO_DIGEST, -1, flags, move |call| {
        shared.lock().add_to_digest((0..call.len()).map(|it| call.get_raw(it)).fold(0, hash_value));
        Ok(Null)
    })
}

fn blob(guard: &SharedGuard, call: &Context<'_>) -> Result<Vec<u8>> {
    let (length, mut guard) = (call.get::<f64>(0).unwrap_or(1.0).max(1.0) as u64, guard.lock());
    if length > guard.length_max() as u64 || !guard.spend(length / RANDOM_BYTES_PER_STEP) {
        let error = rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_TOOBIG);
        return Err(Error::SqliteFailure(error, Some("string or blob too big".to_owned())));
    }
    let words = std::iter::repeat_with(|| draw(&mut guard.random).to_le_bytes());
    Ok(words.flatten().take(length as usize).collect())
}

/// Invariant: this never changes, because old logs must give the same numbers.
fn draw(state: &mut u64) -> u64 {
    *state = state.wrapping_add(1);
    XxHash3_64::oneshot(&state.to_le_bytes())
}

fn failed(reason: String) -> Error {
    Error::UserFunctionError(reason.into())
}
