//! Lets the built-in functions of SQLite report their work before they do it.

use std::collections::BTreeMap;
use std::ffi::c_int;
use std::sync::OnceLock;

use libsqlite3_sys as sys;
use rusqlite::Connection;

use super::meter;
use super::private::{self, BuiltinCall, FunctionContext, JsonBuffer};
use crate::catalog::FunctionClass;
use crate::costs::{self, Charge};

/// By the address of the definition.
static ORIGINALS: OnceLock<BTreeMap<usize, (BuiltinCall, FunctionClass)>> = OnceLock::new();

/// Call it before any other thread uses SQLite.
pub(super) fn meter_functions() -> Option<()> {
    let connection = Connection::open_in_memory().ok()?;
    // Each function with a variable number of arguments compiles with three.
    let list = "SELECT name, iif(narg < 0, 3, narg) FROM pragma_function_list WHERE builtin";
    let mut list = connection.prepare(list).ok()?;
    let mut definitions = BTreeMap::new();
    for function in list.query_map([], |row| <(String, u8)>::try_from(row)).ok()? {
        let (name, count) = function.ok()?;
        if let Some(class) = FunctionClass::of(&name)
            && class.is_metered()
        {
            let sql = format!("SELECT \"{name}\"({})", vec!["?"; count.into()].join(","));
            definitions.insert(private::function_in(&connection, &sql)?, class);
        }
    }
    let mut originals = BTreeMap::new();
    for (definition, class) in definitions {
        // SAFETY: the definition is a variable of SQLite, and no statement runs.
        let original = unsafe { private::replace_call(definition, call) };
        originals.insert(definition.addr(), (original, class));
    }
    ORIGINALS.set(originals).ok()
}

unsafe extern "C" fn call(
    context: *mut sys::sqlite3_context,
    count: c_int,
    values: *mut *mut sys::sqlite3_value,
) {
    // SAFETY: SQLite passes what the original expects.
    unsafe {
        let definition = (*context.cast::<FunctionContext>()).function;
        let (original, class) = ORIGINALS.wait()[&definition.addr()];
        if meter::is_metered() {
            let arguments =
                meter::values(count, values).iter().map(|value| meter::argument(*value));
            let mut charge = costs::of_function(class, arguments);
            if class == FunctionClass::JsonbAggregate
                && let Some(buffer) =
                    sys::sqlite3_aggregate_context(context, 0).cast::<JsonBuffer>().as_ref()
            {
                charge.buffer_bytes = buffer.length;
            }
            if charge != Charge::default() && !meter::allows(charge) {
                return meter::refuse(context);
            }
        }
        original(context, count, values);
    }
}
