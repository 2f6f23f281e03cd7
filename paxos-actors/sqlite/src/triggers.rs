//! The temporary triggers of the connection that runs commands.
//!
//! Invariant: between two calls, their names and their order follow from the schema alone, because
//! a command can read `sqlite_temp_master`.

use std::collections::{BTreeMap, BTreeSet};

use rusqlite::{Connection, Result};
use twox_hash::XxHash3_128;

use crate::authorizer::RESERVED;
use crate::functions::ADD_TO_DIGEST;
use crate::schema::{Schema, TableKey, all, quoted};

/// A function takes at most this many columns at once.
const ARGUMENTS_MAX: usize = 100;

/// The name of each trigger, and what follows it in its definition.
type Definitions = Vec<(String, String)>;

/// Creates all triggers anew.
pub(crate) fn rebuild(connection: &Connection, schema: &Schema) -> Result<()> {
    remove(connection, None)?;
    for (name, definition) in [for_digest(schema), against_raw_copies(schema)].concat() {
        create(connection, &name, &definition)?;
    }
    Ok(())
}

/// Changes as few triggers as possible. The call must end with [`rebuild`].
pub(crate) fn update(connection: &Connection, schema: &Schema) -> Result<()> {
    let wanted = for_digest(schema).into_iter().chain(against_raw_copies(schema));
    let mut missing: BTreeSet<_> = wanted.map(|(_, definition)| definition).collect();
    let present = "SELECT name, sql FROM sqlite_temp_master WHERE type = 'trigger'";
    for (name, sql) in all(connection, present, |row| <(String, String)>::try_from(row))? {
        if !sql
            .split_once(&name)
            .is_some_and(|(_, definition)| missing.remove(definition.trim_start()))
        {
            drop_one(connection, &name)?;
        }
    }
    for definition in missing {
        let name = format!("{RESERVED}_{:032x}", XxHash3_128::oneshot(definition.as_bytes()));
        create(connection, &name, &definition)?;
    }
    Ok(())
}

/// Drops the triggers of one table, or all. They would keep `ALTER TABLE` from dropping a column.
pub(crate) fn remove(connection: &Connection, only: Option<&str>) -> Result<()> {
    let present = "SELECT name, tbl_name FROM sqlite_temp_master WHERE type = 'trigger'";
    for (name, table) in all(connection, present, |row| <(String, String)>::try_from(row))? {
        if only.is_none_or(|only| only.eq_ignore_ascii_case(&table)) {
            drop_one(connection, &name)?;
        }
    }
    Ok(())
}

fn create(connection: &Connection, name: &str, definition: &str) -> Result<()> {
    connection.execute_batch(&format!("CREATE TEMP TRIGGER {name} {definition}"))
}

fn drop_one(connection: &Connection, name: &str) -> Result<()> {
    connection.execute_batch(&format!("DROP TRIGGER temp.{}", quoted(name)))
}

/// SQLite's hook reports only changes of tables with row ids. These add the rows of other tables to
/// the digest.
fn for_digest(schema: &Schema) -> Definitions {
    let mut definitions = Definitions::new();
    let tables = schema.tables.iter().filter(|(name, table)| {
        table.key == TableKey::WithoutRowId && !schema.belongs_to_virtual_table(name)
    });
    for (number, (_, table)) in tables.enumerate() {
        let indexed = table.indexed_columns().map(|column| &table.stored[column]);
        let columns: Vec<_> = table.stored.iter().chain(indexed).collect();
        for (event, row) in [("INSERT", "new"), ("UPDATE", "new"), ("DELETE", "old")] {
            let mut computed_keys = table.computed_keys();
            let mut calls = String::new();
            for columns in columns.chunks(ARGUMENTS_MAX) {
                let values: Vec<_> =
                    columns.iter().map(|column| format!("{row}.{column}")).collect();
                let values = values.join(",");
                let keys = std::mem::take(&mut computed_keys);
                calls += &format!("SELECT {ADD_TO_DIGEST}({number}, '{event}', {keys}, {values});");
            }
            let definition = format!("AFTER {event} ON main.{} BEGIN {calls} END", table.name);
            definitions.push((format!("{RESERVED}_{event}_{number}"), definition));
        }
    }
    definitions
}

/// Between tables of one shape, `INSERT INTO a SELECT * FROM b` copies rows without a check of
/// their length. SQLite does not do that if the target has a trigger.
fn against_raw_copies(schema: &Schema) -> Definitions {
    let tables = || schema.tables.iter().filter(|(_, table)| table.key != TableKey::WithoutRowId);
    let mut counts: BTreeMap<_, usize> = BTreeMap::new();
    for (_, table) in tables() {
        *counts.entry(&table.shape).or_default() += 1;
    }
    let mut definitions = Definitions::new();
    for (number, (name, table)) in tables().enumerate() {
        if counts[&table.shape] > 1 && !schema.is_inner(name) {
            let definition =
                format!("AFTER INSERT ON main.{} WHEN 0 BEGIN SELECT 0; END", table.name);
            definitions.push((format!("{RESERVED}_copy_{number}"), definition));
        }
    }
    definitions
}
