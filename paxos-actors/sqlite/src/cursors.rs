//! Keeps the further pages of a result in a temporary file, so that its statement runs only once.
//!
//! A cursor is only a cache. Without it, a page runs the statement again.
//!
//! It keeps no open statement, which would keep the write-ahead log from shrinking while its client
//! waits.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use paxos_actors::database::QueryContext;
use rusqlite::{Result, Row};

use crate::connection::ResultSink;
use crate::page::{PAGE_BYTES, PageSink, PageToken, SqlPage};
use crate::rows::{read_row, write_row};
use crate::values::{StoredValue, hash_value, size_of_value, values_of};

const CURSORS_MAX: usize = 16;
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The cursors of a node.
pub(crate) struct Cursors {
    /// The one that was used last comes last.
    open: Mutex<VecDeque<Cursor>>,
    /// For all of their files.
    bytes_max: u64,
    /// Takes the files if the temporary folder cannot.
    spare_folder: PathBuf,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct CursorKey {
    identity: String,
    number: u64,
    sql_hash: u64,
}

/// Passes the first page on, and stores the further ones.
pub(crate) struct CursorSink<'a, T, F> {
    first: PageSink<T, F>,
    rest: Option<PageWriter>,
    cursors: &'a Cursors,
    context: &'a QueryContext,
}

struct Cursor {
    key: CursorKey,
    columns: Vec<String>,
    stored: PageFile,
    used_at: Instant,
}

struct PageFile {
    file: File,
    bytes: u64,
    pages: Vec<PagePlace>,
}

struct PagePlace {
    after: PageToken,
    next: Option<PageToken>,
    offset: u64,
    length: usize,
}

struct PageWriter {
    stored: PageFile,
    /// The rows before the unfinished page, and those up to its end.
    after: PageToken,
    seen: PageToken,
    /// The encoded rows of that page, and what they count towards [`PAGE_BYTES`].
    rows: Vec<u8>,
    size: usize,
}

impl CursorKey {
    pub(crate) fn new(context: &QueryContext, number: u64, sql: &str) -> Self {
        let identity = context.caller().identity.to_owned();
        CursorKey { identity, number, sql_hash: hash_value(0, sql.into()) }
    }
}

impl Cursors {
    pub(crate) fn new(bytes_max: u64, spare_folder: PathBuf) -> Self {
        Cursors { open: Mutex::default(), bytes_max, spare_folder }
    }

    /// Reads a stored page. The cursor ends with its last one.
    pub(crate) fn page(
        &self,
        key: &CursorKey,
        after: PageToken,
    ) -> Option<SqlPage<Vec<StoredValue>>> {
        let mut cursor = self.remove(key)?;
        let PageFile { file, pages, .. } = &cursor.stored;
        let place = pages.iter().find(|page| page.after == after)?;
        let mut bytes = vec![0; place.length];
        file.read_exact_at(&mut bytes, place.offset).ok()?;
        let mut unread = &bytes[..];
        let mut rows = Vec::new();
        while !unread.is_empty() {
            rows.push(read_row(&mut unread).ok()?);
        }
        let page = SqlPage { columns: cursor.columns.clone(), rows, next: place.next, changes: 0 };
        if page.next.is_some() {
            cursor.used_at = Instant::now();
            self.insert(cursor);
        }
        Some(page)
    }

    pub(crate) fn remove_idle(&self) {
        self.open.lock().retain(|cursor| cursor.used_at.elapsed() < IDLE_MAX);
    }

    fn remove(&self, key: &CursorKey) -> Option<Cursor> {
        let mut open = self.open.lock();
        let index = open.iter().position(|cursor| cursor.key == *key)?;
        open.remove(index)
    }

    fn insert(&self, cursor: Cursor) {
        let mut open = self.open.lock();
        open.push_back(cursor);
        while open.len() > CURSORS_MAX
            || open.iter().map(|cursor| cursor.stored.bytes).sum::<u64>() > self.bytes_max
        {
            open.pop_front();
        }
    }
}

impl<'a, T, F> CursorSink<'a, T, F> {
    pub(crate) fn new(
        first: PageSink<T, F>,
        cursors: &'a Cursors,
        context: &'a QueryContext,
    ) -> Self {
        CursorSink { first, rest: None, cursors, context }
    }

    /// Call it after the statement has succeeded.
    pub(crate) fn finish(self, key: CursorKey) -> PageSink<T, F> {
        self.cursors.remove(&key);
        if let Some(mut rest) = self.rest {
            if !rest.rows.is_empty() {
                rest.end_page(None, self.cursors.bytes_max).ok();
            }
            let columns = self.first.page.columns.clone();
            self.cursors.insert(Cursor {
                key,
                columns,
                stored: rest.stored,
                used_at: Instant::now(),
            });
        }
        self.first
    }

    /// After an error, only whole pages remain, and no further row may follow.
    fn store(&mut self, first: PageToken, row: &Row<'_>) -> io::Result<()> {
        let rest = match &mut self.rest {
            Some(rest) => rest,
            none => {
                let spare = |_| tempfile::tempfile_in(&self.cursors.spare_folder);
                let file = tempfile::tempfile().or_else(spare)?;
                let stored = PageFile { file, bytes: 0, pages: Vec::new() };
                none.insert(PageWriter {
                    stored,
                    after: first,
                    seen: first,
                    rows: Vec::new(),
                    size: 0,
                })
            }
        };
        let values: Vec<_> = values_of(row).collect();
        let size: usize = values.iter().copied().map(size_of_value).sum();
        if rest.size + size > PAGE_BYTES && !rest.rows.is_empty() {
            rest.end_page(Some(rest.seen), self.cursors.bytes_max)?;
            if self.context.time_left() < self.context.elapsed() / 8 {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        rest.size += size;
        rest.seen = rest.seen.after(row);
        write_row(&mut rest.rows, &values)
    }
}

impl<T, F: FnMut(&Row<'_>) -> Result<T>> ResultSink for CursorSink<'_, T, F> {
    fn begin(&mut self, columns: &mut dyn Iterator<Item = &str>) {
        self.first.begin(columns);
        self.rest = None;
    }

    fn row(&mut self, row: &Row<'_>) -> Result<bool> {
        if self.first.page.next.is_none() && self.first.row(row)? {
            return Ok(true);
        }
        Ok(self.first.page.next.is_some_and(|next| self.store(next, row).is_ok()))
    }
}

impl PageWriter {
    fn end_page(&mut self, next: Option<PageToken>, bytes_max: u64) -> io::Result<()> {
        let rows = std::mem::take(&mut self.rows);
        let offset = self.stored.bytes;
        if offset + rows.len() as u64 > bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.stored.file.write_all(&rows)?;
        self.stored.bytes += rows.len() as u64;
        self.stored.pages.push(PagePlace { after: self.after, next, offset, length: rows.len() });
        self.after = self.seen;
        self.size = 0;
        Ok(())
    }
}
