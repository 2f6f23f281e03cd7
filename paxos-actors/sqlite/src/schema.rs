//! What the store knows about the tables of a service.

use std::collections::BTreeMap;

use rusqlite::{Connection, Result, Row};

use crate::authorizer::RESERVED;
use crate::functions::ADD_TO_DIGEST;

/// A function takes at most this many columns at once.
const ARGUMENTS_MAX: usize = 100;

/// The kinds of columns, as `table_xinfo` reports them. The last two are generated.
const PLAIN: u8 = 0;
const VIRTUAL: u8 = 2;
const STORED: u8 = 3;

#[derive(Default)]
pub(crate) struct Schema {
    /// The tables with rows of their own, by name.
    pub(crate) tables: BTreeMap<String, StoredTable>,
    /// In lower case.
    pub(crate) virtual_tables: Vec<String>,
    /// The length of the longest definition.
    pub(crate) longest_text: usize,
    /// Whether a foreign key may be deferred.
    pub(crate) defers_keys: bool,
}

pub(crate) struct StoredTable {
    /// All names are quoted.
    pub(crate) name: String,
    pub(crate) key: TableKey,
    /// The columns that are not generated.
    pub(crate) stored: Vec<String>,
    pub(crate) generated: Vec<String>,
    /// Reads all columns that the file has for a row id.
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
        let objects =
            "SELECT type = 'table', name, rootpage, ifnull(sql, '') FROM main.sqlite_master";
        let object = |row: &Row<'_>| <(bool, String, u32, String)>::try_from(row);
        for (is_table, name, root, sql) in all(connection, objects, object)? {
            schema.longest_text = schema.longest_text.max(sql.len());
            schema.defers_keys |= is_table && sql.to_ascii_lowercase().contains("deferred");
            if is_table && root == 0 {
                schema.virtual_tables.push(name.to_ascii_lowercase());
            } else if is_table && !name.starts_with(RESERVED) {
                let table = StoredTable::load(connection, &name)?;
                schema.tables.insert(name, table);
            }
        }
        Ok(schema)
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

    /// Whether this is the name of an inner table of FTS5 or of an R*Tree.
    pub(crate) fn belongs_to_virtual_table(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let ends =
            ["_data", "_idx", "_content", "_docsize", "_config", "_node", "_parent", "_rowid"];
        let owner = ends.iter().find_map(|end| name.strip_suffix(end));
        self.virtual_tables.iter().any(|table| Some(table.as_str()) == owner)
    }
}

impl StoredTable {
    /// The tables that its foreign keys refer to.
    pub(crate) fn parents(&self, connection: &Connection) -> Result<Vec<String>> {
        let keys = format!("PRAGMA main.foreign_key_list({})", self.name);
        all(connection, &keys, |row| row.get("table"))
    }

    fn load(connection: &Connection, name: &str) -> Result<Self> {
        let name = quoted(name);
        let column =
            |row: &Row<'_>| Ok((quoted(&row.get::<_, String>("name")?), row.get("hidden")?));
        let columns: Vec<(String, u8)> =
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
        let those = |kinds: &[u8]| -> Vec<_> {
            columns.iter().filter(|it| kinds.contains(&it.1)).map(|it| it.0.clone()).collect()
        };
        let (stored, generated) = (those(&[PLAIN]), those(&[VIRTUAL, STORED]));
        let row_id = if let TableKey::RowId(alias) = key { alias } else { "NULL" };
        let in_file = those(&[PLAIN, STORED]).join(",");
        let lookup = format!("SELECT {in_file} FROM main.{name} WHERE {row_id} = ? -- {RESERVED}");
        Ok(StoredTable { name, key, stored, generated, lookup })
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

pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
