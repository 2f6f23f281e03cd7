//! The row for which FTS5 calls one of its functions.

use std::ffi::{c_int, c_void};
use std::ptr;

use libsqlite3_sys as sys;

/// An error has its code of SQLite.
pub(super) type HitResult<T> = Result<T, c_int>;

pub(super) struct SearchHit<'a> {
    api: &'a sys::Fts5ExtensionApi,
    cursor: *mut sys::Fts5Context,
}

/// Calls a method of the API for the cursor.
macro_rules! call {
    ($hit:ident.$method:ident($($argument:expr),*)) => {{
        let method = $hit.api.$method.expect("SQLite has all methods of its API");
        // SAFETY: the cursor is valid, and each pointer is to a variable of the right type.
        unsafe { method($hit.cursor, $($argument),*) }
    }};
}

impl SearchHit<'_> {
    /// Takes the arguments of a running function, and must not outlive its call.
    pub(super) unsafe fn new(
        api: *const sys::Fts5ExtensionApi,
        cursor: *mut sys::Fts5Context,
    ) -> Self {
        // SAFETY: the API is a constant of SQLite.
        SearchHit { api: unsafe { &*api }, cursor }
    }

    pub(super) fn user_data(&self) -> *mut c_void {
        call!(self.xUserData())
    }

    pub(super) fn columns(&self) -> c_int {
        call!(self.xColumnCount())
    }

    /// The number of phrases in the search.
    pub(super) fn phrases(&self) -> c_int {
        call!(self.xPhraseCount())
    }

    /// Visits the column of each occurrence of a phrase in this row.
    pub(super) fn occurrences(&self, phrase: c_int, mut visit: impl FnMut(usize)) -> HitResult<()> {
        let mut list = sys::Fts5PhraseIter { a: ptr::null(), b: ptr::null() };
        let mut column = 0;
        let mut offset = 0;
        check(call!(self.xPhraseFirst(phrase, &mut list, &mut column, &mut offset)))?;
        while column >= 0 {
            visit(column as usize);
            call!(self.xPhraseNext(&mut list, &mut column, &mut offset));
        }
        Ok(())
    }

    pub(super) fn bytes_in(&self, column: c_int) -> HitResult<u64> {
        let mut text = ptr::null();
        let mut bytes = 0;
        check(call!(self.xColumnText(column, &mut text, &mut bytes))).map(|()| bytes as u64)
    }

    pub(super) fn tokens(&self) -> HitResult<c_int> {
        let mut tokens = 0;
        check(call!(self.xColumnSize(-1, &mut tokens))).map(|()| tokens)
    }

    pub(super) fn tokens_of_table(&self) -> HitResult<i64> {
        let mut tokens = 0;
        check(call!(self.xColumnTotalSize(-1, &mut tokens))).map(|()| tokens)
    }

    pub(super) fn rows_of_table(&self) -> HitResult<i64> {
        let mut rows = 0;
        check(call!(self.xRowCount(&mut rows))).map(|()| rows)
    }

    pub(super) fn rows_with(&self, phrase: c_int) -> HitResult<i64> {
        unsafe extern "C" fn count(
            _: *const sys::Fts5ExtensionApi,
            _: *mut sys::Fts5Context,
            rows: *mut c_void,
        ) -> c_int {
            // SAFETY: SQLite passes the pointer below.
            unsafe { *rows.cast::<i64>() += 1 };
            sys::SQLITE_OK
        }
        let mut rows = 0_i64;
        check(call!(self.xQueryPhrase(phrase, (&raw mut rows).cast(), Some(count)))).map(|()| rows)
    }

    /// Computes a value only for the first row of the search. Each call of the running function in
    /// this search must use the same type.
    pub(super) unsafe fn cached<T>(&self, compute: impl FnOnce() -> HitResult<T>) -> HitResult<&T> {
        unsafe extern "C" fn release<T>(value: *mut c_void) {
            // SAFETY: SQLite passes the pointer below, once.
            drop(unsafe { Box::from_raw(value.cast::<T>()) });
        }
        let mut value = call!(self.xGetAuxdata(0));
        if value.is_null() {
            value = Box::into_raw(Box::new(compute()?)).cast();
            check(call!(self.xSetAuxdata(value, Some(release::<T>))))?;
        }
        // SAFETY: it has this type, and lives until the search ends.
        Ok(unsafe { &*value.cast() })
    }
}

fn check(code: c_int) -> HitResult<()> {
    if code == sys::SQLITE_OK { Ok(()) } else { Err(code) }
}
