//! Lets FTS5 report its work before it does it, and hides the history of its connection.

use std::ffi::{CStr, c_char, c_int, c_void};
use std::mem::transmute;
use std::sync::OnceLock;

use libsqlite3_sys as sys;
use rusqlite::{Connection, Error, Result};

use super::private::{self, FullTextState};
use super::search_hit::{HitResult, SearchHit};
use super::{CLOCK, SqlClock, meter, ranking};
use crate::costs::{self, Charge, HitSize};

/// The connection stores its [`FullTextState`] under this name.
const STATE: &CStr = c"paxos full text";

const RANK: u8 = 0;
const HIGHLIGHT: u8 = 1;
const SNIPPET: u8 = 2;

static ORIGINAL: OnceLock<sys::sqlite3_module> = OnceLock::new();
static METERED: OnceLock<sys::sqlite3_module> = OnceLock::new();

type HitFunction = unsafe extern "C" fn(
    *const sys::Fts5ExtensionApi,
    *mut sys::Fts5Context,
    *mut sys::sqlite3_context,
    c_int,
    *mut *mut sys::sqlite3_value,
);

/// Call it once, before the connection uses a full-text table.
pub(crate) fn meter_full_text(connection: &Connection) -> Result<()> {
    connection.execute_batch(
        "ATTACH ':memory:' AS sample; CREATE VIRTUAL TABLE sample.t USING fts5(x)",
    )?;
    let module = private::module_in(connection, "SELECT x FROM sample.t");
    connection.execute_batch("DETACH sample")?;
    let no_memory = || Error::SqliteFailure(sys::Error::new(sys::SQLITE_NOMEM), None);
    let module = module.ok_or_else(no_memory)?;
    // SAFETY: the module and its functions belong to this connection, on which no statement runs.
    // SQLite's own functions have neither user data nor a destructor for it.
    let stored = unsafe {
        let original = ORIGINAL.get_or_init(|| *(*module).methods);
        (*module).methods =
            METERED.get_or_init(|| sys::sqlite3_module { xFilter: Some(search), ..*original });
        let mut next = (*(*module).state).functions;
        while let Some(function) = next.as_mut() {
            next = function.next;
            let metered: HitFunction = match CStr::from_ptr(function.name).to_bytes() {
                b"bm25" => call::<RANK>,
                b"highlight" => call::<HIGHLIGHT>,
                b"snippet" => call::<SNIPPET>,
                _ => continue,
            };
            let original = function.call.replace(metered).expect("SQLite defines the function");
            function.user_data = original as *mut c_void;
        }
        sys::sqlite3_set_clientdata(
            connection.handle(),
            STATE.as_ptr(),
            (*module).state.cast(),
            None,
        )
    };
    super::checked(stored).ok_or_else(no_memory)
}

/// Sets the number of cursors that FTS5 has opened, and returns the previous one. The hidden column
/// with the name of its table shows that number. Call it while no statement runs.
pub(crate) fn replace_cursor_count(connection: &Connection, count: i64) -> i64 {
    // SAFETY: the connection is open, and has stored nothing else under this name.
    let state = unsafe {
        sys::sqlite3_get_clientdata(connection.handle(), STATE.as_ptr())
            .cast::<FullTextState>()
            .as_mut()
    };
    state.map_or(0, |state| std::mem::replace(&mut state.cursor_count, count))
}

/// `plan` has one letter or sign for each value, and digits between them.
unsafe extern "C" fn search(
    cursor: *mut sys::sqlite3_vtab_cursor,
    flags: c_int,
    plan: *const c_char,
    count: c_int,
    values: *mut *mut sys::sqlite3_value,
) -> c_int {
    let original = ORIGINAL.wait().xFilter.expect("each module has this method");
    // SAFETY: SQLite passes what the original expects. That converts the same values to texts.
    unsafe {
        if meter::is_metered() && count > 0 {
            let kinds =
                CStr::from_ptr(plan).to_bytes().iter().filter(|kind| !kind.is_ascii_digit());
            let searches = kinds
                .zip(meter::values(count, values))
                .filter(|(kind, _)| b"MLG".contains(kind))
                .map(|(_, value)| meter::text(*value));
            if !meter::allows(costs::of_search(searches)) {
                return sys::SQLITE_ERROR;
            }
        }
        original(cursor, flags, plan, count, values)
    }
}

unsafe extern "C" fn call<const FUNCTION: u8>(
    api: *const sys::Fts5ExtensionApi,
    cursor: *mut sys::Fts5Context,
    context: *mut sys::sqlite3_context,
    count: c_int,
    values: *mut *mut sys::sqlite3_value,
) {
    // SAFETY: SQLite passes what the original expects, and the user data is that function. The
    // meter and the clock are the same for all rows of a search.
    unsafe {
        let hit = SearchHit::new(api, cursor);
        let original = transmute::<*mut c_void, HitFunction>(hit.user_data());
        if !meter::is_metered() {
            return original(api, cursor, context, count, values);
        }
        let arguments = meter::values(count, values);
        match charge_for(FUNCTION, &hit, arguments).map(meter::allows) {
            Ok(true) => {}
            Ok(false) => return meter::refuse(context),
            Err(code) => return sys::sqlite3_result_error_code(context, code),
        }
        if FUNCTION != RANK || matches!(CLOCK.get(), SqlClock::Machine) {
            return original(api, cursor, context, count, values);
        }
        let weights: Vec<_> =
            arguments.iter().map(|value| sys::sqlite3_value_double(*value)).collect();
        match ranking::bm25(&hit, &weights) {
            Ok(score) => sys::sqlite3_result_double(context, score),
            Err(code) => sys::sqlite3_result_error_code(context, code),
        }
    }
}

/// Takes the arguments of the running function.
unsafe fn charge_for(
    function: u8,
    hit: &SearchHit<'_>,
    arguments: &[*mut sys::sqlite3_value],
) -> HitResult<Charge> {
    let mut size = HitSize { phrases: hit.phrases() as u64, ..HitSize::default() };
    // A table without positions compares each token of the row with each phrase to find them.
    if size.phrases > costs::USUAL_PHRASES {
        let charge = costs::of_positions(size.phrases, hit.tokens()? as u64);
        if !meter::allows(charge) {
            return Err(sys::SQLITE_ERROR);
        }
    }
    for phrase in 0..hit.phrases() {
        hit.occurrences(phrase, |_| size.occurrences += 1)?;
    }
    let ([column, open, close, ..], HIGHLIGHT | SNIPPET) = (arguments, function) else {
        return Ok(size.of_rank());
    };
    // SAFETY: the values are valid, and the original converts them alike.
    let selected = unsafe {
        size.mark_bytes = (meter::text(*open).len() + meter::text(*close).len()) as u64;
        sys::sqlite3_value_int64(*column)
    };
    for column in 0..hit.columns() {
        if selected < 0 || selected == i64::from(column) {
            size.text_bytes += hit.bytes_in(column)?;
        }
    }
    Ok(if function == SNIPPET { size.of_snippet() } else { size.of_highlight() })
}
