//! How a service runs SQL.

use std::any::TypeId;
use std::cell::Cell;
use std::ops::Deref;

use paxos_actors::database::QueryContext;
use rusqlite::types::ValueRef;
use rusqlite::{Error, Result, Row, ToSql};

use crate::connection::{GuardedConnection, ResultSink};
use crate::cursors::{CursorKey, CursorSink, Cursors};
use crate::guard::CallLimit;
use crate::page::{PageSink, PageToken, SqlPage};
use crate::script::{NamedValues, SqlScript};
use crate::values::{StoredValue, size_of_value, values_of};

/// [`SqlReader::query`] collects at most this many bytes, except in a migration.
const RESULT_BYTES_MAX: usize = 64 << 20;

/// Reads one state of the database.
///
/// A text may have several statements. Each takes as many of the parameters as it needs, in order.
/// [`params!`](crate::params) makes the list.
pub struct SqlReader<'a> {
    connection: &'a GuardedConnection,
    may_write: bool,
    named: NamedValues<'a>,
    /// Only a query on a thread for queries has them.
    cursors: Option<(&'a Cursors, &'a QueryContext)>,
    /// The default `allows` stores the type of its service here. A flag would not be enough,
    /// because a custom rule may call the default of another service.
    pub(crate) service_without_rule: Cell<Option<TypeId>>,
}

/// The changes of one call. It is also a [`SqlReader`], which sees them, and which may run
/// statements with `RETURNING`.
///
/// A service may handle the error of a statement, such as a violated constraint, and continue. But
/// the whole call is refused after a limit, after a statement that is not allowed, and after
/// `OR ROLLBACK` or `RAISE(ROLLBACK)`.
pub struct SqlTransaction<'a>(SqlReader<'a>);

impl<F: FnMut(&Row<'_>) -> Result<bool>> ResultSink for F {
    fn row(&mut self, row: &Row<'_>) -> Result<bool> {
        self(row)
    }
}

impl<'a> SqlReader<'a> {
    pub(crate) fn new(connection: &'a GuardedConnection) -> Self {
        SqlReader {
            connection,
            may_write: false,
            named: &[],
            cursors: None,
            service_without_rule: Cell::default(),
        }
    }

    pub(crate) fn with_cursors(self, cursors: &'a Cursors, context: &'a QueryContext) -> Self {
        SqlReader { cursors: Some((cursors, context)), ..self }
    }

    /// The same reader with values for parameters such as `:name`, `@name` or `$name`. Each
    /// statement of a text may use each of them, and the text must use all.
    /// [`named_params!`](crate::named_params) makes the list. A name may lack its first sign.
    pub fn named<'b>(&'b self, values: &'b [(&'b str, &'b dyn ToSql)]) -> SqlReader<'b> {
        SqlReader { named: values, service_without_rule: Cell::default(), ..*self }
    }

    /// The version of the service that the schema has: the last migration that has ended.
    pub fn version(&self) -> u32 {
        self.connection.guard.lock().version
    }

    /// Converts all rows, of at most 64 MiB.
    ///
    /// # Errors
    /// Those of SQLite, and of `convert`.
    pub fn query<T>(
        &self,
        sql: &str,
        parameters: &[&dyn ToSql],
        mut convert: impl FnMut(&Row<'_>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let has_limit = !matches!(self.connection.guard.lock().limit, CallLimit::Unlimited);
        self.run(sql, parameters, &mut |row: &Row<'_>| {
            bytes += values_of(row).map(size_of_value).sum::<usize>();
            if has_limit && bytes > RESULT_BYTES_MAX {
                let reason = format!("a result has more than {RESULT_BYTES_MAX} bytes: use pages");
                return Err(self.connection.refuse(reason));
            }
            rows.push(convert(row)?);
            Ok(true)
        })?;
        Ok(rows)
    }

    /// Converts the first row. [`OptionalExtension`](rusqlite::OptionalExtension) allows none.
    ///
    /// # Errors
    /// [`Error::QueryReturnedNoRows`], those of SQLite, and those of `convert`.
    pub fn query_row<T>(
        &self,
        sql: &str,
        parameters: &[&dyn ToSql],
        convert: impl FnOnce(&Row<'_>) -> Result<T>,
    ) -> Result<T> {
        let mut convert = Some(convert);
        let mut first = None;
        self.run(sql, parameters, &mut |row: &Row<'_>| {
            if let Some(convert) = convert.take() {
                first = Some(convert(row)?);
            }
            Ok(false)
        })?;
        first.ok_or(Error::QueryReturnedNoRows)
    }

    /// Converts the rows that follow the page of a token, up to [`PAGE_BYTES`](crate::PAGE_BYTES).
    /// Of several statements, it returns the rows of the last one.
    ///
    /// Each page runs the statement again, and checks that the earlier rows are the same.
    /// So all pages together are the result at the time of the last one.
    ///
    /// # Errors
    /// Those of SQLite and of `convert`, and one if the earlier rows have changed.
    pub fn page<T>(
        &self,
        sql: &str,
        parameters: &[&dyn ToSql],
        after: Option<PageToken>,
        convert: impl FnMut(&Row<'_>) -> Result<T>,
    ) -> Result<SqlPage<T>> {
        let mut sink = PageSink::new(after, convert);
        let changes = self.run(sql, parameters, &mut sink)?;
        sink.finish(changes).map_err(|reason| self.connection.refuse(reason.to_owned()))
    }

    /// Like [`page`](Self::page), but the node reads the whole result at once, and keeps the
    /// further pages for a minute. So all pages together take time in proportion to their rows.
    /// They are the result at one moment between the first page and the last.
    ///
    /// The client draws `cursor` at random for each result, and sends it with each page. A node
    /// that lacks a page runs the statement again.
    ///
    /// # Errors
    /// As for [`page`](Self::page).
    pub fn page_of_cursor<T>(
        &self,
        sql: &str,
        parameters: &[&dyn ToSql],
        cursor: u64,
        after: Option<PageToken>,
        mut convert: impl FnMut(&[ValueRef<'_>]) -> Result<T>,
    ) -> Result<SqlPage<T>> {
        if let Some((cursors, context)) = self.cursors
            && let Some(after) = after
            && let Some(page) = cursors.page(&CursorKey::new(context, cursor, sql), after)
        {
            let rows = page.rows.iter().map(|row| convert(&StoredValue::borrow_all(row)));
            let rows = rows.collect::<Result<_>>()?;
            return Ok(SqlPage { columns: page.columns, rows, next: page.next, changes: 0 });
        }
        let convert = |row: &Row<'_>| convert(&Vec::from_iter(values_of(row)));
        let Some((cursors, context)) = self.cursors else {
            return self.page(sql, parameters, after, convert);
        };
        let mut sink = CursorSink::new(PageSink::new(after, convert), cursors, context);
        let changes = self.run(sql, parameters, &mut sink)?;
        let first = sink.finish(CursorKey::new(context, cursor, sql));
        first.finish(changes).map_err(|reason| self.connection.refuse(reason.to_owned()))
    }

    fn run(&self, sql: &str, parameters: &[&dyn ToSql], sink: &mut dyn ResultSink) -> Result<u64> {
        self.connection.run(SqlScript::new(sql, parameters, self.named, self.may_write), sink)
    }
}

impl<'a> SqlTransaction<'a> {
    pub(crate) fn new(connection: &'a GuardedConnection) -> Self {
        SqlTransaction(SqlReader { may_write: true, ..SqlReader::new(connection) })
    }

    /// The same transaction with values for parameters by name: see [`SqlReader::named`].
    pub fn named<'b>(&'b self, values: &'b [(&'b str, &'b dyn ToSql)]) -> SqlTransaction<'b> {
        SqlTransaction(self.0.named(values))
    }

    /// Runs statements, and returns how many rows they have inserted, updated or deleted. Changes
    /// by triggers and foreign keys do not count.
    ///
    /// # Errors
    /// Those of SQLite.
    pub fn execute(&self, sql: &str, parameters: &[&dyn ToSql]) -> Result<u64> {
        self.0.run(sql, parameters, &mut |_: &Row<'_>| Ok(true))
    }

    /// The row id of the last insert of this call; 0 if there was none.
    pub fn last_insert_rowid(&self) -> i64 {
        self.0.connection.raw.last_insert_rowid()
    }
}

impl<'a> Deref for SqlTransaction<'a> {
    type Target = SqlReader<'a>;

    fn deref(&self) -> &SqlReader<'a> {
        &self.0
    }
}
