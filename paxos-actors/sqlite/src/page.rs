//! Large results in parts that fit an answer.

use rusqlite::{Result, Row};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::connection::ResultSink;
use crate::values::{hash_value, size_of_value, values_of};

/// A page has at most this many bytes of values, or one larger row.
pub const PAGE_BYTES: usize = 256 << 10;

/// The hash in a token has this many bits, so that JavaScript reads it exactly.
const HASH_BITS: u32 = 53;

/// A part of a result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SqlPage<T> {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The converted rows.
    pub rows: Vec<T>,
    /// Asks for the next page; `None` after the last one.
    pub next: Option<PageToken>,
    /// As the result of [`execute`](crate::SqlTransaction::execute). It is not encoded.
    #[serde(skip)]
    pub changes: u64,
}

/// The number and the hash of the rows before a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PageToken {
    rows: u64,
    hash: u64,
}

pub(crate) struct PageSink<T, F> {
    after: PageToken,
    seen: PageToken,
    has_reached: bool,
    bytes: usize,
    pub(crate) page: SqlPage<T>,
    convert: F,
}

impl PageToken {
    pub(crate) fn after(self, row: &Row<'_>) -> Self {
        let hash = values_of(row).fold(self.hash, hash_value) >> (u64::BITS - HASH_BITS);
        PageToken { rows: self.rows + 1, hash }
    }
}

impl<T, F> PageSink<T, F> {
    pub(crate) fn new(after: Option<PageToken>, convert: F) -> Self {
        let page = SqlPage { columns: Vec::new(), rows: Vec::new(), next: None, changes: 0 };
        let after = after.unwrap_or_default();
        let seen = PageToken::default();
        PageSink { after, seen, has_reached: after == seen, bytes: 0, page, convert }
    }

    pub(crate) fn finish(self, changes: u64) -> Result<SqlPage<T>, &'static str> {
        let changed = "the rows of earlier pages have changed: begin again with the first page";
        self.has_reached.then_some(SqlPage { changes, ..self.page }).ok_or(changed)
    }
}

impl<T, F: FnMut(&Row<'_>) -> Result<T>> ResultSink for PageSink<T, F> {
    fn begin(&mut self, columns: &mut dyn Iterator<Item = &str>) {
        self.page.columns = columns.map(str::to_owned).collect();
        self.page.next = None;
        self.seen = PageToken::default();
        self.bytes = 0;
        self.has_reached = self.after == self.seen;
        self.page.rows.clear();
    }

    fn row(&mut self, row: &Row<'_>) -> Result<bool> {
        if self.has_reached {
            self.bytes += values_of(row).map(size_of_value).sum::<usize>();
            if self.bytes > PAGE_BYTES && !self.page.rows.is_empty() {
                self.page.next = Some(self.seen);
                return Ok(false);
            }
            self.page.rows.push((self.convert)(row)?);
        }
        self.seen = self.seen.after(row);
        self.has_reached |= self.seen == self.after;
        Ok(self.has_reached || self.seen.rows < self.after.rows)
    }
}
