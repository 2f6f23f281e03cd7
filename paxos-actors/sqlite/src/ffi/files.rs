//! Watches the system calls with which SQLite opens, reads and writes files.

use std::cell::{Cell, RefCell};
use std::ffi::{CStr, c_char, c_int, c_void};
use std::mem::transmute;
use std::os::fd::{BorrowedFd, IntoRawFd};
use std::path::{Path, PathBuf};
use std::ptr;
use std::sync::OnceLock;

use libsqlite3_sys as sys;
use paxos_actors::internal::report_progress;

use super::checked;

/// The name of each temporary file of SQLite begins with this.
const TEMPORARY_PREFIX: &[u8] = b"etilqs_";

static OPEN: OnceLock<Open> = OnceLock::new();
static READ: OnceLock<ReadAt> = OnceLock::new();
static WRITE: OnceLock<WriteAt> = OnceLock::new();

thread_local! {
    /// The folder of the database, during [`LongWork`].
    static LONG_WORK: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
    static HAS_FAILED_WRITE: Cell<bool> = const { Cell::new(false) };
    /// By how many bytes this thread has enlarged files, if it counts them.
    static FILE_GROWTH: Cell<Option<u64>> = const { Cell::new(None) };
    /// The disk seems full if this thread writes beyond this offset of a file.
    #[cfg(test)]
    pub(crate) static FULL_AT: Cell<i64> = const { Cell::new(i64::MAX) };
}

/// `pwrite`, with the offsets of 64 bits that SQLite is built with.
type WriteAt = unsafe extern "C" fn(c_int, *const c_void, usize, i64) -> isize;

type ReadAt = unsafe extern "C" fn(c_int, *mut c_void, usize, i64) -> isize;
type Open = unsafe extern "C" fn(*const c_char, c_int, c_int) -> c_int;
type AnyCall = unsafe extern "C" fn();

/// Work of this thread that grows with the database. It ends with a drop.
///
/// One step can then sort or delete a whole table, so each read and write counts as progress.
/// Temporary files go to the disk of the database, which has room for them.
pub(crate) struct LongWork(Option<PathBuf>);

impl LongWork {
    pub(crate) fn on(database: &Path) -> Self {
        LongWork(LONG_WORK.replace(database.parent().map(Path::to_owned)))
    }

    pub(crate) fn is_running() -> bool {
        LONG_WORK.try_with(|folder| folder.borrow().is_some()).unwrap_or(false)
    }
}

impl Drop for LongWork {
    fn drop(&mut self) {
        LONG_WORK.set(self.0.take());
    }
}

/// Whether a write of this thread has failed since the last call. SQLite also reports a full disk
/// when a sequence has no more numbers.
pub(crate) fn take_failed_write() -> bool {
    HAS_FAILED_WRITE.take()
}

/// Resets [`file_growth`]. Counting costs a system call for each write.
pub(crate) fn count_file_growth(counts: bool) {
    FILE_GROWTH.set(counts.then_some(0));
}

/// By how many bytes SQLite has enlarged files on this thread.
pub(crate) fn file_growth() -> u64 {
    FILE_GROWTH.get().unwrap_or(0)
}

pub(super) fn watch_files() -> Option<()> {
    // SAFETY: these are the types that SQLite gives the functions of these names.
    unsafe {
        let own = replace(&[c"open"], transmute::<Open, AnyCall>(open))?;
        OPEN.set(transmute::<AnyCall, Open>(own)).ok()?;
        let own = replace(&[c"pread", c"pread64"], transmute::<ReadAt, AnyCall>(read_at))?;
        READ.set(transmute::<AnyCall, ReadAt>(own)).ok()?;
        let own = replace(&[c"pwrite", c"pwrite64"], transmute::<WriteAt, AnyCall>(write_at))?;
        WRITE.set(transmute::<AnyCall, WriteAt>(own)).ok()
    }
}

/// Replaces the first of these system calls that SQLite uses, and returns it.
unsafe fn replace(names: &[&CStr], new: AnyCall) -> Option<AnyCall> {
    // SAFETY: the default file system lives as long as the process. No connection is open yet.
    unsafe {
        let vfs = sys::sqlite3_vfs_find(ptr::null());
        let get = vfs.as_ref()?.xGetSystemCall?;
        let set = vfs.as_ref()?.xSetSystemCall?;
        let (name, own) = names.iter().find_map(|name| Some((name, get(vfs, name.as_ptr())?)))?;
        checked(set(vfs, name.as_ptr(), Some(new))).map(|()| own)
    }
}

/// SQLite uses the name of a temporary file only to unlink it, and ignores the result.
unsafe extern "C" fn open(path: *const c_char, flags: c_int, mode: c_int) -> c_int {
    // SAFETY: SQLite passes a text.
    let name = unsafe { CStr::from_ptr(path) }.to_bytes().rsplit(|byte| *byte == b'/').next();
    if flags & libc::O_EXCL != 0
        && name.is_some_and(|name| name.starts_with(TEMPORARY_PREFIX))
        && std::env::var_os("SQLITE_TMPDIR").is_none()
        && let Ok(Some(folder)) = LONG_WORK.try_with(|folder| folder.borrow().clone())
        && let Ok(file) = tempfile::tempfile_in(folder)
    {
        return file.into_raw_fd();
    }
    // SAFETY: SQLite passes what its own function expects.
    OPEN.get().map_or(-1, |own| unsafe { own(path, flags, mode) })
}

unsafe extern "C" fn read_at(file: c_int, bytes: *mut c_void, count: usize, at: i64) -> isize {
    if LongWork::is_running() {
        report_progress();
    }
    // SAFETY: SQLite passes what its own function expects.
    READ.get().map_or(-1, |own| unsafe { own(file, bytes, count, at) })
}

unsafe extern "C" fn write_at(file: c_int, bytes: *const c_void, count: usize, at: i64) -> isize {
    #[cfg(test)]
    let count = if at < FULL_AT.get() { count } else { 0 };
    if LongWork::is_running() {
        report_progress();
    }
    if let Some(growth) = FILE_GROWTH.get() {
        // SAFETY: SQLite passes an open file.
        let status = rustix::fs::fstat(unsafe { BorrowedFd::borrow_raw(file) });
        let size = status.map_or(at, |status| status.st_size);
        FILE_GROWTH.set(Some(growth + (at + count as i64 - size).max(0) as u64));
    }
    // SAFETY: SQLite passes what its own function expects.
    let written = WRITE.get().map_or(-1, |own| unsafe { own(file, bytes, count, at) });
    HAS_FAILED_WRITE.set(HAS_FAILED_WRITE.get() || written <= 0);
    written
}
