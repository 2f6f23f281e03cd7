//! The schemas that SQLite allows, but that nodes could not export, import or keep equal.

use rusqlite::{Connection, Result};

use crate::authorizer::{RESERVED, check_column_name};
use crate::schema::{Schema, StoredTable, TableKey, all};

/// A result has at most 2,000 columns, and an export also reads the row id.
const COLUMNS_MAX: usize = 1999;

/// An expression has another meaning if a column has such a name.
const BUILT_IN_NAMES: [&str; 5] = ["true", "false", "rowid", "_rowid_", "oid"];

/// These functions, also with `jsonb`, tell JSON from text by a mark that a stored value lacks.
const READ_SUBTYPES: [&str; 7] =
    ["array", "array_insert", "insert", "object", "quote", "replace", "set"];

/// The reason to refuse a schema. `altered` is the schema before an `ALTER TABLE`.
pub(crate) fn problem(
    connection: &Connection,
    schema: &Schema,
    altered: Option<&Schema>,
) -> Result<Option<String>> {
    let refuse = |reason: &str| Ok(Some(reason.to_owned()));
    if altered.is_some_and(|earlier| built_in_names(earlier) != built_in_names(schema)) {
        return refuse(
            "ALTER TABLE may not add or remove a column named true, false or as a row id",
        );
    }
    let temporary = format!("SELECT 1 FROM sqlite_temp_master WHERE name NOT GLOB '{RESERVED}*'");
    if connection.prepare(&temporary)?.exists([])? {
        return refuse("a temporary object is not allowed: a restart would lose it");
    }
    let objects = "SELECT type, name, ifnull(sql, '') FROM main.sqlite_master";
    for (kind, name, sql) in
        all(connection, objects, |row| <(String, String, String)>::try_from(row))?
    {
        let table = if kind == "table" { schema.tables.get(&name) } else { None };
        if name.to_ascii_lowercase().starts_with("pragma_") {
            return refuse("a name may not begin with pragma_: SQLite uses such tables itself");
        }
        let computes = kind == "index" || table.is_some_and(|table| !table.generated.is_empty());
        if computes && let Some(function) = reads_subtypes(&sql) {
            return refuse(&format!(
                "{function}() is not allowed in an index or beside a generated column: it would \
                 give another result for a stored value"
            ));
        }
        if let Some(table) = table
            && let Some(problem) = problem_of_table(schema, table)
        {
            return Ok(Some(problem));
        }
    }
    Ok(None)
}

fn problem_of_table(schema: &Schema, table: &StoredTable) -> Option<String> {
    if table.key == TableKey::Hidden {
        return Some("a table may not have the columns rowid, _rowid_ and oid".to_owned());
    }
    if names_of(table).count() > COLUMNS_MAX {
        return Some(format!("a table may have at most {COLUMNS_MAX} columns"));
    }
    if let Some(parent) = table.parents.iter().find(|parent| schema.is_inner(parent)) {
        return Some(format!("a foreign key may not refer to the inner table {parent}"));
    }
    names_of(table).try_for_each(check_column_name).err()
}

fn names_of(table: &StoredTable) -> impl Iterator<Item = &str> {
    table.stored.iter().chain(&table.generated).map(|name| name.trim_matches('"'))
}

fn built_in_names(schema: &Schema) -> Vec<String> {
    let names =
        schema.tables.values().flat_map(|table| names_of(table)).map(str::to_ascii_lowercase);
    let mut found: Vec<_> = names.filter(|name| BUILT_IN_NAMES.contains(&name.as_str())).collect();
    found.sort();
    found
}

fn reads_subtypes(sql: &str) -> Option<String> {
    let sql = sql.to_ascii_lowercase();
    let mut words =
        sql.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    let found = words.find(|word| {
        let rest = word.strip_prefix("json_").or(word.strip_prefix("jsonb_"));
        rest.is_some_and(|rest| READ_SUBTYPES.contains(&rest))
    });
    found.map(str::to_owned)
}
