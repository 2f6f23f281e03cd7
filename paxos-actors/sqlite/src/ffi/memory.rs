//! SQLite's allocator, with a limit for each thread.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::OnceLock;

use libsqlite3_sys as sys;

use super::checked;

/// The most bytes of the trees and the program that SQLite's compiler builds for one statement.
pub(crate) const TREE_BYTES_MAX: i64 = 256 << 20;

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();

thread_local! {
    /// By how many bytes the memory of SQLite may still grow on this thread.
    pub(super) static HEAP_LEFT: Cell<Option<i64>> = const { Cell::new(None) };
    static HAS_FAILED_ALLOCATION: Cell<bool> = const { Cell::new(false) };
    pub(super) static HAS_REACHED_LIMIT: Cell<bool> = const { Cell::new(false) };
    /// The lowest value of [`HEAP_LEFT`].
    #[cfg(test)]
    pub(crate) static LEAST_LEFT: Cell<i64> = const { Cell::new(i64::MAX) };
    /// The machine seems to have no block of this size for this thread.
    #[cfg(test)]
    pub(crate) static NO_MEMORY_FROM: Cell<c_int> = const { Cell::new(c_int::MAX) };
}

/// SQLite's own allocator.
struct Allocator {
    allocate: unsafe extern "C" fn(c_int) -> *mut c_void,
    resize: unsafe extern "C" fn(*mut c_void, c_int) -> *mut c_void,
    free: unsafe extern "C" fn(*mut c_void),
    size: unsafe extern "C" fn(*mut c_void) -> c_int,
}

/// Whether the machine has denied memory to this thread since the last call. SQLite also reports a
/// lack of memory at several limits, which every node reaches alike.
pub(crate) fn take_failed_allocation() -> bool {
    HAS_FAILED_ALLOCATION.take()
}

/// During the work, SQLite may request this many more bytes than it returns.
pub(crate) fn with_memory_limit<T>(bytes: i64, work: impl FnOnce() -> T) -> T {
    let outer = HEAP_LEFT.replace(Some(bytes));
    let result = work();
    HEAP_LEFT.set(outer);
    result
}

/// Lookaside memory would hide some requests, depending on what the connection has done before.
pub(crate) fn disable_lookaside(connection: &rusqlite::Connection) -> rusqlite::Result<()> {
    let option = sys::SQLITE_DBCONFIG_LOOKASIDE;
    let buffer = ptr::null_mut::<c_void>();
    let zero: c_int = 0;
    // SAFETY: the connection is open, and the option takes these arguments.
    let code = unsafe { sys::sqlite3_db_config(connection.handle(), option, buffer, zero, zero) };
    checked(code).ok_or_else(|| rusqlite::Error::SqliteFailure(sys::Error::new(code), None))
}

pub(super) fn replace_allocator() -> Option<()> {
    // SAFETY: all fields of the structure are pointers, for which null is valid.
    let mut methods: sys::sqlite3_mem_methods = unsafe { std::mem::zeroed() };
    // SAFETY: this option takes such a pointer. It fails if SQLite has been initialized.
    checked(unsafe { sys::sqlite3_config(sys::SQLITE_CONFIG_GETMALLOC, &raw mut methods) })?;
    let own = Allocator {
        allocate: methods.xMalloc.replace(allocate)?,
        resize: methods.xRealloc.replace(resize)?,
        free: methods.xFree.replace(free)?,
        size: methods.xSize?,
    };
    ALLOCATOR.set(own).ok()?;
    // SAFETY: the options take these arguments, and SQLite copies the structure. The statistics
    // would need a lock that all threads share.
    unsafe {
        checked(sys::sqlite3_config(sys::SQLITE_CONFIG_MALLOC, &raw const methods))?;
        checked(sys::sqlite3_config(sys::SQLITE_CONFIG_MEMSTATUS, 0 as c_int))
    }
}

fn noted(memory: *mut c_void) -> *mut c_void {
    if memory.is_null() {
        HAS_FAILED_ALLOCATION.set(true);
    }
    memory
}

/// Whether the memory may grow by this many bytes.
fn may_grow(bytes: c_int) -> bool {
    let Some(left) = HEAP_LEFT.get().map(|left| left - i64::from(bytes)) else { return true };
    if left >= 0 {
        HEAP_LEFT.set(Some(left));
    } else {
        HAS_REACHED_LIMIT.set(true);
    }
    #[cfg(test)]
    LEAST_LEFT.set(LEAST_LEFT.get().min(left));
    left >= 0
}

unsafe extern "C" fn allocate(bytes: c_int) -> *mut c_void {
    #[cfg(test)]
    if bytes >= NO_MEMORY_FROM.get() {
        return noted(ptr::null_mut());
    }
    match ALLOCATOR.get() {
        // SAFETY: SQLite passes what its allocator expects.
        Some(own) if may_grow(bytes) => noted(unsafe { (own.allocate)(bytes) }),
        _ => ptr::null_mut(),
    }
}

unsafe extern "C" fn resize(memory: *mut c_void, bytes: c_int) -> *mut c_void {
    let Some(own) = ALLOCATOR.get() else { return ptr::null_mut() };
    // SAFETY: SQLite passes a live allocation of that allocator.
    unsafe {
        if may_grow(bytes - (own.size)(memory)) {
            noted((own.resize)(memory, bytes))
        } else {
            ptr::null_mut()
        }
    }
}

unsafe extern "C" fn free(memory: *mut c_void) {
    let Some(own) = ALLOCATOR.get() else { return };
    // SAFETY: SQLite passes a live allocation of that allocator.
    unsafe {
        may_grow(-(own.size)(memory));
        (own.free)(memory);
    }
}
