//! How the functions of SQLite report their work to the call that runs on this thread.

use std::cell::RefCell;
use std::ffi::c_int;
use std::slice;
use std::sync::Arc;

use libsqlite3_sys as sys;

use crate::costs::{Charge, FunctionArgument};

/// Returns whether the work may be done.
pub(crate) type WorkMeter = Arc<dyn Fn(Charge) -> bool + Send + Sync>;

thread_local! {
    pub(super) static METER: RefCell<Option<WorkMeter>> = const { RefCell::new(None) };
}

pub(super) fn is_metered() -> bool {
    METER.try_with(|meter| meter.borrow().is_some()).unwrap_or(false)
}

/// Whether the work may be done.
pub(super) fn allows(charge: Charge) -> bool {
    METER.with_borrow(|meter| meter.as_ref().is_none_or(|meter| meter(charge)))
}

/// Ends the statement of a running function. The meter has noted the reason.
pub(super) unsafe fn refuse(context: *mut sys::sqlite3_context) {
    // SAFETY: the function is running, and SQLite copies the text.
    unsafe { sys::sqlite3_result_error(context, c"a limit was reached".as_ptr(), -1) };
}

/// The arguments of a running function.
pub(super) unsafe fn values<'a>(
    count: c_int,
    values: *mut *mut sys::sqlite3_value,
) -> &'a [*mut sys::sqlite3_value] {
    // SAFETY: SQLite passes this many values. Without any, the pointer may be null.
    if count > 0 { unsafe { slice::from_raw_parts(values, count as usize) } } else { &[] }
}

/// Reads an argument of a running function, without a conversion.
pub(super) unsafe fn argument<'a>(value: *mut sys::sqlite3_value) -> FunctionArgument<'a> {
    // SAFETY: the value is valid, and a text has this many bytes.
    unsafe {
        match sys::sqlite3_value_type(value) {
            sys::SQLITE_TEXT => FunctionArgument::Text(text(value)),
            sys::SQLITE_BLOB => FunctionArgument::Other(sys::sqlite3_value_bytes(value) as u64),
            _ => FunctionArgument::Other(0),
        }
    }
}

/// Converts an argument of a running function to a text.
pub(super) unsafe fn text<'a>(value: *mut sys::sqlite3_value) -> &'a [u8] {
    // SAFETY: the value is valid, and its text has this many bytes.
    unsafe {
        let bytes = sys::sqlite3_value_text(value);
        let length = sys::sqlite3_value_bytes(value) as usize;
        if bytes.is_null() { &[] } else { slice::from_raw_parts(bytes, length) }
    }
}
