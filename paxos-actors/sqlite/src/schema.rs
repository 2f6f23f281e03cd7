//! What the store knows about the tables of a service.

use std::collections::BTreeMap;

use rusqlite::{Connection, Result, Row};

use crate::authorizer::{RESERVED, check_column_name};
use crate::functions::ADD_TO_DIGEST;

/// A function takes at most this many columns at once.
const ARGUMENTS_MAX: usize = 100;

#[derive(Default)]
pub(crate) struct Schema {
    /// The tables with rows of their own, by name.
    pub(crate) tables: BTreeMap<String, Table>,
    /// In lower case.
    pub(crate) virtual_tables: Vec<String>,
    /// The length of the longest definition.
    pub(crate) longest_text: usize,
}

pub(crate) struct Table {
    /// All names are quoted.
    pub(crate) name: String,
    pub(crate) key: TableKey,
    pub(crate) stored: Vec<String>,
    pub(crate) generated: Vec<String>,
    /// Reads the stored columns of a row id.
    pub(crate) lookup: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableKey {
    /// With a name of the row id that no column has.
    RowId(&'static str),
    /// Columns have all names of the row id.
    Hidden,
    WithoutRowId,
}

impl Schema {
    pub(crate) fn load(connection: &Connection) -> Result<Self> {
        let mut schema = Schema::default();
        let objects = "SELECT type = 'table', name, rootpage, ifnull(octet_length(sql), 0) \
                       FROM main.sqlite_master";
        let object = |row: &Row<'_>| <(bool, String, u32, u32)>::try_from(row);
        for (is_table, name, root, length) in all(connection, objects, object)? {
            schema.longest_text = schema.longest_text.max(length as usize);
            if is_table && root == 0 {
                schema.virtual_tables.push(name.to_ascii_lowercase());
            } else if is_table && !name.starts_with(RESERVED) {
                let table = Table::load(connection, &name)?;
                schema.tables.insert(name, table);
            }
        }
        Ok(schema)
    }

    /// Why the nodes could not export this schema, or keep it equal.
    pub(crate) fn problem(&self, connection: &Connection) -> Result<Option<String>> {
        for table in self.tables.values() {
            if table.key == TableKey::Hidden {
                return Ok(Some("a table may not have the columns rowid, _rowid_ and oid".into()));
            }
            let mut names = table.stored.iter().map(|name| name.trim_matches('"'));
            if let Err(reason) = names.try_for_each(check_column_name) {
                return Ok(Some(reason));
            }
        }
        let temporary =
            format!("SELECT 1 FROM sqlite_temp_master WHERE name NOT GLOB '{RESERVED}*'");
        if connection.prepare(&temporary)?.exists([])? {
            return Ok(Some("a temporary object is not allowed: a restart would lose it".into()));
        }
        // SQLite would report the next insert as a full disk.
        let exhausted =
            format!("SELECT 1 FROM sqlite_sequence WHERE CAST(seq AS INTEGER) = {}", i64::MAX);
        let is_exhausted = self.tables.contains_key("sqlite_sequence")
            && connection.prepare(&exhausted)?.exists([])?;
        Ok(is_exhausted.then(|| "a sequence may not have the highest integer".into()))
    }

    /// SQLite's hook reports only changes of tables with row ids. Temporary triggers add the rows
    /// of other tables to the digest.
    pub(crate) fn create_triggers(&self, connection: &Connection) -> Result<()> {
        drop_triggers(connection)?;
        let tables = self.tables.iter().filter(|(name, table)| {
            table.key == TableKey::WithoutRowId && !self.belongs_to_virtual_table(name)
        });
        for (number, (_, table)) in tables.enumerate() {
            for (event, row) in [("INSERT", "new"), ("UPDATE", "new"), ("DELETE", "old")] {
                let calls = table.stored.chunks(ARGUMENTS_MAX).map(|columns| {
                    let columns: Vec<_> = columns.iter().map(|it| format!("{row}.{it}")).collect();
                    format!("SELECT {ADD_TO_DIGEST}({number}, '{event}', {});", columns.join(","))
                });
                let (name, calls) = (&table.name, calls.collect::<String>());
                connection.execute_batch(&format!(
                    "CREATE TEMP TRIGGER {RESERVED}_{event}_{number} AFTER {event} ON main.{name} \
                     BEGIN {calls} END"
                ))?;
            }
        }
        Ok(())
    }

    fn belongs_to_virtual_table(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let owner = name.strip_suffix("_idx").or(name.strip_suffix("_config"));
        self.virtual_tables.iter().any(|table| Some(table.as_str()) == owner)
    }
}

impl Table {
    fn load(connection: &Connection, name: &str) -> Result<Self> {
        let name = quoted(name);
        let column =
            |row: &Row<'_>| Ok((quoted(&row.get::<_, String>("name")?), row.get("hidden")?));
        let columns: Vec<(String, bool)> =
            all(connection, &format!("PRAGMA main.table_xinfo({name})"), column)?;
        let is_free =
            |alias: &&str| !columns.iter().any(|it| it.0.eq_ignore_ascii_case(&quoted(alias)));
        // Only a table without row ids is an index itself.
        let key = match connection.prepare(&format!("PRAGMA main.index_info({name})"))?.exists([])?
        {
            true => TableKey::WithoutRowId,
            false => ["rowid", "_rowid_", "oid"]
                .into_iter()
                .find(is_free)
                .map_or(TableKey::Hidden, TableKey::RowId),
        };
        let those =
            |generated| columns.iter().filter(move |it| it.1 == generated).map(|it| it.0.clone());
        let (stored, generated): (Vec<_>, _) = (those(false).collect(), those(true).collect());
        let row_id = if let TableKey::RowId(alias) = key { alias } else { "NULL" };
        let lookup = format!(
            "SELECT {} FROM main.{name} WHERE {row_id} = ? -- {RESERVED}",
            stored.join(",")
        );
        Ok(Table { name, key, stored, generated, lookup })
    }
}

/// They would keep `ALTER TABLE` from dropping a column.
pub(crate) fn drop_triggers(connection: &Connection) -> Result<()> {
    let names = "SELECT name FROM sqlite_temp_master WHERE type = 'trigger'";
    all(connection, names, |row| row.get::<_, String>(0))?.iter().try_for_each(|name| {
        connection.execute_batch(&format!("DROP TRIGGER temp.{}", quoted(name)))
    })
}

pub(crate) fn all<T>(
    connection: &Connection,
    sql: &str,
    map: impl FnMut(&Row<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    connection.prepare(sql)?.query_map([], map)?.collect()
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
