//! How a service runs SQL.

use std::any::TypeId;
use std::cell::Cell;
use std::ops::Deref;

use rusqlite::{Error, Result, Row, ToSql};

use crate::connection::{GuardedConnection, ResultSink};
use crate::guard::CallLimit;
use crate::page::{PageSink, PageToken, SqlPage};
use crate::values::{size_of_value, values_of};

/// [`SqlReader::query`] collects at most this many bytes, except in a migration.
const RESULT_BYTES_MAX: usize = 64 << 20;

/// Reads one state of the database.
///
/// A text may have several statements. Each takes as many of the parameters as it needs, in order.
/// [`params!`](crate::params) makes the list.
pub struct SqlReader<'a> {
    connection: &'a GuardedConnection,
    may_write: bool,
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
        SqlReader { connection, may_write: false, service_without_rule: Cell::default() }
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
        let (mut rows, mut bytes) = (Vec::new(), 0);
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
        let (mut convert, mut first) = (Some(convert), None);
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
    /// No node keeps a cursor: each page runs the statement again, and checks that the earlier
    /// rows are the same. So all pages together are the result at the time of the last one.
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

    fn run(&self, sql: &str, parameters: &[&dyn ToSql], sink: &mut dyn ResultSink) -> Result<u64> {
        self.connection.run(sql, parameters, self.may_write, sink)
    }
}

impl<'a> SqlTransaction<'a> {
    pub(crate) fn new(connection: &'a GuardedConnection) -> Self {
        SqlTransaction(SqlReader { may_write: true, ..SqlReader::new(connection) })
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
