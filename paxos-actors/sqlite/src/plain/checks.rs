//! Finds what SQLite lets a database contain, but what would fail in a command.

use std::collections::BTreeMap;
use std::io;

use rusqlite::{Connection, Result};

use super::SourceObject;
use super::problems::FileProblems;
use crate::budget::{StepBudget, VALUE_MAX};
use crate::catalog::FunctionClass;
use crate::errors::message;
use crate::schema::{PLAIN, Schema, all, quoted};
use crate::tokens::{SqlToken, tokens};
use crate::writer::Writer;

const DATE_FUNCTIONS: [&str; 6] =
    ["date", "time", "datetime", "julianday", "unixepoch", "strftime"];

/// Tries to read and to change each empty table and view, as a command would. SQLite compiles
/// views, triggers and defaults only then.
pub(super) fn check_use(
    source: &Connection,
    created: &[&SourceObject],
    writer: &mut Writer,
    problems: &mut FileProblems,
) -> io::Result<()> {
    let lacks_objects = !problems.is_empty();
    let budget = StepBudget::deciding(1 << 32, VALUE_MAX);
    for object in created.iter().filter(|object| matches!(object.kind.as_str(), "table" | "view")) {
        for sql in uses_of(source, object) {
            let tried =
                writer.run_offline(Some(budget), |database| Ok(database.execute(&sql, &[])?));
            let Err(reason) = tried?.map_err(|refusal| refusal.to_string()) else { continue };
            // The program of the source may have had functions and collations of its own.
            let has_worked = source.prepare(&sql).is_ok()
                || reason.contains("function")
                || reason.contains("collation");
            let is_listed_elsewhere =
                reason.contains("local time") || lacks_objects && reason.contains("no such table");
            if has_worked && reason == format!("table {} may not be modified", object.name) {
                problems.add(object, "a virtual table reserves this name: rename one of them");
            } else if has_worked && !is_listed_elsewhere {
                problems.add(format_args!("{object}, or one of its triggers"), reason);
            }
        }
    }
    Ok(())
}

/// Finds calls that fail only when they run, and rows that break a rule.
pub(super) fn check_rows(
    source: &Connection,
    objects: &[SourceObject],
    problems: &mut FileProblems,
) {
    let has_valid_schema = problems.is_empty();
    for object in objects {
        check_calls(object, problems);
        if object.kind != "table" {
            continue;
        }
        for check in [broken_rows, orphans, last_row_id] {
            match check(source, &quoted(&object.name)).map_err(message) {
                Ok(reasons) => {
                    for reason in &reasons {
                        problems.add(object, reason);
                    }
                }
                // An unknown function, collation or module is listed already.
                Err(reason) if !has_valid_schema && is_about_unknown_name(&reason) => {}
                Err(reason) => problems.add(object, reason),
            }
        }
    }
}

/// Finds the tables and columns that the migrations create, and that the source lacks.
pub(super) fn check_version(source: &Connection, expected: &Schema, problems: &mut FileProblems) {
    for (name, table) in expected.tables.iter().filter(|(name, _)| !expected.is_inner(name)) {
        let present = columns_of(source, &table.name).unwrap_or_default();
        let mut missing = table.stored.clone();
        missing
            .retain(|column| !present.iter().any(|name| quoted(name).eq_ignore_ascii_case(column)));
        if !missing.is_empty() {
            let what =
                if present.is_empty() { "this table".to_owned() } else { missing.join(", ") };
            let reason = format!("the schema of that version has {what}: check --schema-version");
            problems.add(format_args!("table {name}"), reason);
        }
    }
}

fn columns_of(source: &Connection, table: &str) -> Result<Vec<String>> {
    all(source, &format!("PRAGMA table_xinfo({table})"), |row| row.get("name"))
}

fn is_about_unknown_name(reason: &str) -> bool {
    reason.starts_with("no such") || reason.starts_with("unknown")
}

fn uses_of(source: &Connection, object: &SourceObject) -> Vec<String> {
    let name = quoted(&object.name);
    // A full-text table compiles the read of its content at the first row. A view may never end.
    let limit = u8::from(object.is_virtual_table());
    let mut uses =
        vec![format!("SELECT 1 FROM {name} LIMIT {limit}"), format!("DELETE FROM {name} WHERE 0")];
    let columns = all(source, &format!("PRAGMA table_xinfo({name})"), |row| {
        let column = quoted(&row.get::<_, String>("name")?);
        Ok((row.get::<_, u8>("hidden")? == PLAIN).then_some(column))
    });
    let columns: Vec<_> = columns.unwrap_or_default().into_iter().flatten().collect();
    let changes: Vec<_> = columns.iter().map(|column| format!("{column} = NULL")).collect();
    uses.push(format!("UPDATE {name} SET {} WHERE 0", changes.join(",")));
    // Each of these needs the defaults of all other columns.
    for column in columns.iter().take(2) {
        uses.push(format!("INSERT INTO {name} ({column}) SELECT NULL WHERE 0"));
    }
    uses
}

fn check_calls(object: &SourceObject, problems: &mut FileProblems) {
    // The word before each open parenthesis.
    let mut callers = Vec::new();
    let all = || tokens(&object.sql);
    for ((before, token), next) in all().zip(all().skip(1)).zip(all().skip(2)) {
        if token.is("(") {
            callers.push(before);
        } else if token.is(")") {
            callers.pop();
        }
        if next.is("(")
            && FunctionClass::of(token.text) == Some(FunctionClass::Refused)
            && !names_table(before, &object.sql[next.start..])
        {
            let name = token.text;
            problems.add(object, format!("{name}() is not allowed: it could differ between nodes"));
        }
        // A query may use them, and so may its views.
        if token.is_any(&["'localtime'", "'utc'"])
            && callers.last().is_some_and(|caller| caller.is_any(&DATE_FUNCTIONS))
            && object.kind != "view"
        {
            problems.add(object, format!("{} is not allowed: time zones differ", token.text));
        }
    }
}

/// Whether a name between this token and this text, which begins with a parenthesis, is no call.
fn names_table(before: SqlToken<'_>, rest: &str) -> bool {
    let after: Vec<_> = tokens(rest).skip_while(|token| !token.is(")")).skip(1).take(2).collect();
    let is_in_with = match after[..] {
        [first, second] => first.is("AS") && second.is_any(&["(", "NOT", "MATERIALIZED"]),
        _ => false,
    };
    is_in_with || before.is_any(&["TABLE", "VIEW", "INTO", "ON", "REFERENCES", "."])
}

/// Damaged pages, and rows that violate a type or a constraint of their own.
fn broken_rows(source: &Connection, table: &str) -> Result<Vec<String>> {
    let found: Vec<String> =
        all(source, &format!("PRAGMA quick_check({table})"), |row| row.get(0))?;
    let damage = "its pages are damaged; see PRAGMA integrity_check";
    let shortened = |line: String| if line.starts_with("***") { damage.to_owned() } else { line };
    Ok(found.into_iter().filter(|line| line != "ok").map(shortened).collect())
}

fn orphans(source: &Connection, table: &str) -> Result<Vec<String>> {
    let mut check = source.prepare(&format!("PRAGMA foreign_key_check({table})"))?;
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for parent in check.query_map([], |row| row.get("parent"))? {
        *counts.entry(parent?).or_default() += 1;
    }
    let describe = |(parent, count)| {
        format!("rows without their parent in {parent}: {count}; see PRAGMA foreign_key_check")
    };
    Ok(counts.into_iter().map(describe).collect())
}

fn last_row_id(source: &Connection, table: &str) -> Result<Vec<String>> {
    let last = i64::MAX;
    let columns = columns_of(source, table)?;
    let is_free = |alias: &&str| !columns.iter().any(|name| name.eq_ignore_ascii_case(alias));
    // The statement does not compile for a table without row ids.
    if let Some(alias) = ["rowid", "_rowid_", "oid"].into_iter().find(is_free)
        && let Ok(mut select) =
            source.prepare(&format!("SELECT 1 FROM {table} WHERE {alias} = {last}"))
        && select.exists([])?
    {
        return Ok(vec![format!("the row id {last} is not allowed: later ids would be random")]);
    }
    Ok(Vec::new())
}
