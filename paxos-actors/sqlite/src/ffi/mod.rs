//! The functions of SQLite that rusqlite does not wrap. No other module has unsafe code.
//!
//! SQLite asks the whole process for the date, the time zone, memory and writes. The callbacks here
//! look at the current thread, and behave as SQLite's own do unless it runs a service's statement.

mod builtins;
mod files;
mod full_text;
mod memory;
mod meter;
mod private;
mod ranking;
mod renames;
mod search_hit;

use std::borrow::Cow;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::OnceLock;
use std::time::Duration;
use std::{io, ptr};

use libsqlite3_sys as sys;
use rusqlite::Connection;

pub(crate) use self::files::{LongWork, count_file_growth, file_growth, take_failed_write};
pub(crate) use self::full_text::{meter_full_text, replace_cursor_count};
use self::memory::HEAP_LEFT;
pub(crate) use self::memory::{
    TREE_BYTES_MAX, disable_lookaside, take_failed_allocation, with_memory_limit,
};
use self::meter::METER;
pub(crate) use self::meter::WorkMeter;
#[cfg(test)]
pub(crate) use self::{
    files::FULL_AT,
    memory::{LEAST_LEFT, NO_MEMORY_FROM},
};
use crate::catalog::MODULES;

/// The default file system of SQLite, with the clock of [`ThreadSettings`].
pub(crate) const VFS: &CStr = c"paxos";

/// The Julian day of 1970-01-01, in milliseconds.
const EPOCH_MS: i64 = 210_866_760_000_000;

thread_local! {
    static CLOCK: Cell<SqlClock> = const { Cell::new(SqlClock::Machine) };
}

type Authorizer = Box<dyn Fn(&SqlAction<'_>) -> bool + Send>;

/// What a statement wants to do: see `sqlite3_set_authorizer`.
pub(crate) struct SqlAction<'a> {
    pub(crate) code: c_int,
    pub(crate) first: Option<Cow<'a, str>>,
    pub(crate) second: Option<Cow<'a, str>>,
    pub(crate) names_database: bool,
    pub(crate) is_in_view_or_trigger: bool,
}

/// What `'now'` means.
#[derive(Clone, Copy)]
pub(crate) enum SqlClock {
    /// The clock and the time zone of this machine.
    Machine,
    /// This date, or NULL. There is no time zone.
    Replicated(Option<Duration>),
}

/// The previous settings of this thread. A drop restores them.
pub(crate) struct ThreadSettings {
    clock: SqlClock,
    heap_left: Option<i64>,
    meter: Option<WorkMeter>,
}

/// Prepares SQLite for the store, which calls this itself. A program that also opens databases of
/// its own with rusqlite must call it first.
///
/// # Errors
/// If SQLite is in use already.
pub fn initialize() -> io::Result<()> {
    static IS_DONE: OnceLock<bool> = OnceLock::new();
    if !private::is_known_build() {
        return Err(io::Error::other("`paxos-sqlite` needs the SQLite that it bundles"));
    }
    let prepare = || {
        memory::replace_allocator()?;
        replace_clock()?;
        files::watch_files()?;
        renames::limit_renames()?;
        builtins::meter_functions()
    };
    IS_DONE.get_or_init(|| prepare().is_some()).then_some(()).ok_or_else(|| {
        io::Error::other("call `paxos_sqlite::initialize` before any other use of SQLite")
    })
}

/// Sets the function that allows an action. That of rusqlite panics at a name that is no valid
/// UTF-8, and a statement can compute one.
pub(crate) fn set_authorizer(connection: &Connection, allows: Authorizer) {
    unsafe extern "C" fn release(authorizer: *mut c_void) {
        // SAFETY: SQLite passes the pointer below, once, when the connection is closed.
        drop(unsafe { Box::from_raw(authorizer.cast::<Authorizer>()) });
    }
    let authorizer = Box::into_raw(Box::new(allows)).cast();
    // SAFETY: the connection is open, and owns the function. If it cannot store it, it releases it.
    unsafe {
        let handle = connection.handle();
        let stored = sys::sqlite3_set_clientdata(handle, VFS.as_ptr(), authorizer, Some(release));
        assert_eq!(stored, sys::SQLITE_OK, "SQLite has no memory");
        sys::sqlite3_set_authorizer(handle, Some(authorize), authorizer);
    }
}

/// Whether a commit would fail now, because of a deferred foreign key.
pub(crate) fn violates_deferred_key(connection: &Connection) -> bool {
    let mut current = 0;
    let mut highest = 0;
    let kind = sys::SQLITE_DBSTATUS_DEFERRED_FKS;
    // SAFETY: the connection is open, and both pointers are valid.
    unsafe { sys::sqlite3_db_status(connection.handle(), kind, &mut current, &mut highest, 0) };
    current != 0
}

pub(crate) fn forget_last_insert(connection: &Connection) {
    // SAFETY: the connection is open.
    unsafe { sys::sqlite3_set_last_insert_rowid(connection.handle(), 0) };
}

/// Counts the instructions of the first statement of a text, with those of its triggers. Also
/// returns the rest of the text.
pub(crate) fn count_instructions<'a>(
    connection: &Connection,
    sql: &'a str,
) -> rusqlite::Result<(u64, &'a str)> {
    let text = sql.as_ptr().cast::<c_char>();
    let length = sql.len() as c_int;
    let mut statement = ptr::null_mut();
    let mut rest = text;
    let mut count = 0;
    // SAFETY: the connection is open, and the text has this length. The statement is used only if
    // it exists, and finalizing none is allowed.
    let code = unsafe {
        let handle = connection.handle();
        let mut code = sys::sqlite3_prepare_v2(handle, text, length, &mut statement, &mut rest);
        if !statement.is_null() {
            code = sys::sqlite3_stmt_explain(statement, 1);
            while code == sys::SQLITE_OK && sys::sqlite3_step(statement) == sys::SQLITE_ROW {
                count += 1;
            }
        }
        code.max(sys::sqlite3_finalize(statement))
    };
    checked(code).ok_or_else(|| rusqlite::Error::SqliteFailure(sys::Error::new(code), None))?;
    Ok((count, sql.get(rest.addr() - text.addr()..).unwrap_or_default()))
}

/// Removes the virtual tables that show pages, or that depend on the times of commits.
pub(crate) fn drop_other_modules(connection: &Connection) {
    let kept = MODULES.map(CStr::as_ptr);
    let mut kept = [kept.as_slice(), &[ptr::null()]].concat();
    // SAFETY: the connection is open, and a null pointer ends the list.
    unsafe { sys::sqlite3_drop_modules(connection.handle(), kept.as_mut_ptr()) };
}

impl ThreadSettings {
    /// Sets the clock and the meter of this thread, and by how many bytes SQLite's memory may grow.
    pub(crate) fn enter(
        clock: SqlClock,
        heap_bytes: Option<i64>,
        meter: Option<WorkMeter>,
    ) -> Self {
        ThreadSettings {
            clock: CLOCK.replace(clock),
            heap_left: HEAP_LEFT.replace(heap_bytes),
            meter: METER.replace(meter),
        }
    }
}

impl Drop for ThreadSettings {
    fn drop(&mut self) {
        CLOCK.set(self.clock);
        HEAP_LEFT.set(self.heap_left);
        METER.set(self.meter.take());
    }
}

fn replace_clock() -> Option<()> {
    // SAFETY: the result is null or a file system that lives as long as the process.
    let mut vfs = *unsafe { sys::sqlite3_vfs_find(ptr::null()).as_ref() }?;
    vfs.zName = VFS.as_ptr();
    vfs.xCurrentTimeInt64 = Some(current_time);
    // SAFETY: the copy is never freed, and has the data that its functions expect.
    checked(unsafe { sys::sqlite3_vfs_register(Box::leak(Box::new(vfs)), 0) })?;
    let callback: unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int = local_time;
    // SAFETY: with the mode 2, this operation takes such a function in place of `localtime_r`.
    checked(unsafe {
        sys::sqlite3_test_control(sys::SQLITE_TESTCTRL_LOCALTIME_FAULT, 2 as c_int, callback)
    })
}

fn checked(code: c_int) -> Option<()> {
    (code == sys::SQLITE_OK).then_some(())
}

unsafe extern "C" fn authorize(
    authorizer: *mut c_void,
    code: c_int,
    first: *const c_char,
    second: *const c_char,
    database: *const c_char,
    accessor: *const c_char,
) -> c_int {
    // SAFETY: SQLite passes null or a text that outlives this call.
    let text =
        |pointer: *const c_char| (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer) });
    let [first, second] = [first, second].map(|pointer| text(pointer).map(CStr::to_string_lossy));
    let action = SqlAction {
        code,
        first,
        second,
        names_database: !database.is_null(),
        is_in_view_or_trigger: !accessor.is_null(),
    };
    // SAFETY: `set_authorizer` has stored this function with the connection.
    let allows = unsafe { &*authorizer.cast::<Authorizer>() };
    if allows(&action) { sys::SQLITE_OK } else { sys::SQLITE_DENY }
}

unsafe extern "C" fn current_time(_: *mut sys::sqlite3_vfs, julian_ms: *mut i64) -> c_int {
    let date = match CLOCK.get() {
        SqlClock::Machine => std::time::UNIX_EPOCH.elapsed().ok(),
        SqlClock::Replicated(date) => date,
    };
    let Some(date) = date else { return sys::SQLITE_ERROR };
    // SAFETY: SQLite passes the place for the result.
    unsafe { julian_ms.write(EPOCH_MS + date.as_millis() as i64) };
    sys::SQLITE_OK
}

/// Returns 0 on success.
unsafe extern "C" fn local_time(time: *const c_void, parts: *mut c_void) -> c_int {
    if let SqlClock::Replicated(_) = CLOCK.get() {
        return 1;
    }
    // SAFETY: SQLite passes a `time_t` and a `struct tm`.
    unsafe { libc::localtime_r(time.cast(), parts.cast()) }.is_null().into()
}
