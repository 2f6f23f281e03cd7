//! Bounds the functions with which a running `ALTER TABLE` compiles each view and trigger.
//!
//! They get the limit and the rehearsal of a statement: see `connection/compiler.rs`.

use std::collections::BTreeMap;
use std::ffi::{CStr, c_int};
use std::sync::OnceLock;

use libsqlite3_sys as sys;
use rusqlite::Connection;

use super::memory::{HAS_REACHED_LIMIT, TREE_BYTES_MAX, with_memory_limit};
use super::meter;
use super::private::{self, BuiltinCall, FunctionContext};
use crate::costs::Charge;

/// Each function, and a statement that calls it.
const FUNCTIONS: [(&CStr, &str); 4] = [
    (c"sqlite_rename_column", "ALTER TABLE t RENAME a TO b"),
    (c"sqlite_rename_quotefix", "ALTER TABLE t RENAME a TO b"),
    (c"sqlite_rename_table", "ALTER TABLE t RENAME TO u"),
    (c"sqlite_rename_test", "ALTER TABLE t RENAME TO u"),
];

/// By the address of the definition.
static ORIGINALS: OnceLock<BTreeMap<usize, BuiltinCall>> = OnceLock::new();

/// Call it before any other thread uses SQLite.
pub(super) fn limit_renames() -> Option<()> {
    let connection = Connection::open_in_memory().ok()?;
    connection.execute_batch("CREATE TABLE t (a)").ok()?;
    let mut originals = BTreeMap::new();
    for (name, sql) in FUNCTIONS {
        let definition = private::named_function_in(&connection, sql, name)?;
        // SAFETY: the definition is a variable of SQLite, and no statement runs.
        let original = unsafe { private::replace_call(definition, call) };
        originals.insert(definition.addr(), original);
    }
    ORIGINALS.set(originals).ok()
}

unsafe extern "C" fn call(
    context: *mut sys::sqlite3_context,
    count: c_int,
    values: *mut *mut sys::sqlite3_value,
) {
    // SAFETY: SQLite passes what the original expects. It only sets a result, so it may run twice.
    unsafe {
        let definition = (*context.cast::<FunctionContext>()).function;
        let original = ORIGINALS.wait()[&definition.addr()];
        if !meter::is_metered() {
            return original(context, count, values);
        }
        for bytes in [2 * TREE_BYTES_MAX, TREE_BYTES_MAX] {
            HAS_REACHED_LIMIT.set(false);
            with_memory_limit(bytes, || original(context, count, values));
            if HAS_REACHED_LIMIT.get() {
                let refusal = Some("a trigger or a view is too complex: drop it first");
                meter::allows(Charge { refusal, ..Charge::default() });
                return meter::refuse(context);
            }
        }
    }
}
