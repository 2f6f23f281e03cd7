//! Runs the output of `sqlite3 .dump` in a temporary database without the rules of the store.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use rusqlite::{Connection, ErrorCode, Result};

use super::problems::{FileProblems, invalid};
use crate::errors::{failed, message};
use crate::script::excerpt;
use crate::tokens::{statements, tokens};

/// It reads at least this many bytes at once.
const READ_BYTES: usize = 1 << 20;

const STATEMENT_BYTES_MAX: usize = 64 << 20;

/// A file with more different errors is no dump.
const ERRORS_MAX: usize = 1000;

struct DumpRun<'a> {
    connection: &'a Connection,
    problems: &'a mut FileProblems,
    /// Each row of a missing table has the same error, which is listed once.
    errors: BTreeSet<String>,
    has_statement: bool,
}

pub(super) fn run(
    file: &Path,
    connection: &Connection,
    problems: &mut FileProblems,
) -> io::Result<()> {
    let settings =
        "PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY; PRAGMA locking_mode = EXCLUSIVE";
    connection.execute_batch(settings).map_err(failed)?;
    let mut run = DumpRun { connection, problems, errors: BTreeSet::new(), has_statement: false };
    let mut from = BufReader::new(File::open(file)?);
    let mut unread = Vec::new();
    let mut line = 1;
    let mut is_at_end = false;
    while !is_at_end && run.errors.len() < ERRORS_MAX {
        // The amount doubles within a long statement, which is split again after each read.
        from.by_ref().take(READ_BYTES.max(unread.len()) as u64).read_to_end(&mut unread)?;
        is_at_end = from.fill_buf()?.is_empty();
        let text = text_of(&unread, line, is_at_end)?;
        let mut done = 0;
        for span in statements(text).filter(|span| span.is_complete || is_at_end) {
            let sql = &text[span.bytes.clone()];
            line += text[done..span.bytes.start].matches('\n').count();
            run.execute(sql, line)?;
            line += sql.matches('\n').count();
            done = span.bytes.end;
        }
        unread.drain(..done);
        if unread.len() > STATEMENT_BYTES_MAX {
            return Err(invalid(format!("the statement after line {line} has more than 64 MiB")));
        }
    }
    if !run.has_statement {
        return Err(invalid("it is neither a backup, nor a SQLite file, nor a complete dump"));
    }
    if !connection.is_autocommit() {
        run.problems.add(format_args!("line {line}"), "the dump is incomplete: it has no COMMIT");
        connection.execute_batch("COMMIT").ok();
    }
    Ok(())
}

impl DumpRun<'_> {
    fn execute(&mut self, sql: &str, line: usize) -> io::Result<()> {
        let is = |verb: &str| tokens(sql).next().is_some_and(|token| token.is(verb));
        // The store keeps no statistics.
        if is("ANALYZE") {
            return Ok(());
        }
        let reason = match run_to_end(self.connection, sql) {
            Ok(()) if is("ROLLBACK") => "sqlite3 ends a dump so if it has met errors".to_owned(),
            Ok(()) => {
                self.has_statement |= !is("PRAGMA");
                return Ok(());
            }
            Err(error) => match error.sqlite_error_code() {
                Some(ErrorCode::DiskFull | ErrorCode::SystemIoFailure) => {
                    return Err(failed(error));
                }
                _ => message(error),
            },
        };
        // `sqlite_sequence` is missing too if the last table that used it was dropped.
        let is_about_statistics = reason.starts_with("no such table: sqlite_s");
        if !is_about_statistics && (self.errors.insert(reason.clone()) || is("CREATE")) {
            self.problems
                .add(format_args!("line {line}"), format_args!("{reason} ({})", excerpt(sql)));
        }
        Ok(())
    }
}

fn run_to_end(connection: &Connection, sql: &str) -> Result<()> {
    let mut statement = connection.prepare(sql)?;
    let mut rows = statement.query([])?;
    while rows.next()?.is_some() {}
    Ok(())
}

/// Leaves out a character that the next read completes. The bytes begin in `line`.
fn text_of(bytes: &[u8], line: usize, is_at_end: bool) -> io::Result<&str> {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let text = valid.split('\0').next().unwrap_or(valid);
    let rest = bytes.len() - text.len();
    if rest == 0 || (rest < char::MAX_LEN_UTF8 && !is_at_end) {
        return Ok(text);
    }
    Err(invalid(format!(
        "it is neither a backup, nor a SQLite file, nor a dump in UTF-8: line {} has other bytes",
        line + text.matches('\n').count()
    )))
}
