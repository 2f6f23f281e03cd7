//! The temporary triggers of the connection that runs commands.

use std::collections::BTreeMap;

use rusqlite::{Connection, Result};
use twox_hash::XxHash3_128;

use crate::authorizer::RESERVED;
use crate::functions::ADD_TO_DIGEST;
use crate::schema::{Schema, TableKey, all, quoted};

/// A function takes at most this many columns at once.
const ARGUMENTS_MAX: usize = 100;

/// What follows the name in the definition of each trigger, by that name.
type Definitions = BTreeMap<String, String>;

/// Drops and creates triggers until they fit the schema.
pub(crate) fn update(connection: &Connection, schema: &Schema) -> Result<()> {
    let mut missing = for_digest(schema);
    missing.append(&mut against_raw_copies(schema));
    let present = "SELECT name, sql FROM sqlite_temp_master WHERE type = 'trigger'";
    for (name, sql) in all(connection, present, |row| <(String, String)>::try_from(row))? {
        if missing.get(&name).is_some_and(|definition| sql.ends_with(definition)) {
            missing.remove(&name);
        } else {
            drop_one(connection, &name)?;
        }
    }
    for (name, definition) in missing {
        connection.execute_batch(&format!("CREATE TEMP TRIGGER {name} {definition}"))?;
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
            definitions.insert(format!("{RESERVED}_{event}_{number}"), definition);
        }
    }
    definitions
}

/// Between tables of one shape, `INSERT INTO a SELECT * FROM b` copies rows without a check of
/// their length. SQLite does not do that if the target has a trigger.
fn against_raw_copies(schema: &Schema) -> Definitions {
    let mut by_shape: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (name, table) in &schema.tables {
        if table.key != TableKey::WithoutRowId {
            by_shape.entry(&table.shape).or_default().push(name);
        }
    }
    let targets = by_shape.into_values().filter(|names| names.len() > 1).flatten();
    let trigger = |table: &str| {
        let name = format!("{RESERVED}_copy_{:032x}", XxHash3_128::oneshot(table.as_bytes()));
        (name, format!("AFTER INSERT ON main.{} WHEN 0 BEGIN SELECT 0; END", quoted(table)))
    };
    targets.filter(|table| !schema.is_inner(table)).map(trigger).collect()
}
