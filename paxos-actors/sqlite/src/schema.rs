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
    /// Reads all columns that the file has for a row id, those of `stored` first.
    pub(crate) lookup: String,
    /// The values of an entry of each index, by its name.
    pub(crate) indexes: BTreeMap<String, Vec<IndexKey>>,
    /// Equal for tables whose columns have the same affinities.
    shape: Vec<Option<usize>>,
}

/// One value of an index entry, other than the row id.
#[derive(Clone, Copy)]
pub(crate) enum IndexKey {
    /// With its position among the stored columns.
    Column(usize),
    /// An expression or a generated column.
    Computed,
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
                let indexed = table.indexed_columns().map(|column| &table.stored[column]);
                let columns: Vec<_> = table.stored.iter().chain(indexed).collect();
                let mut computed_keys = table.computed_keys();
                let calls = columns.chunks(ARGUMENTS_MAX).map(|columns| {
                    let columns: Vec<_> = columns.iter().map(|it| format!("{row}.{it}")).collect();
                    let (keys, columns) = (std::mem::take(&mut computed_keys), columns.join(","));
                    format!("SELECT {ADD_TO_DIGEST}({number}, '{event}', {keys}, {columns});")
                });
                let (name, calls) = (&table.name, calls.collect::<String>());
                connection.execute_batch(&format!(
                    "CREATE TEMP TRIGGER {RESERVED}_{event}_{number} AFTER {event} ON main.{name} \
                     BEGIN {calls} END"
                ))?;
            }
        }
        self.prevent_raw_copies(connection)
    }

    /// Whether this is the name of an inner table of FTS5 or of an R*Tree.
    pub(crate) fn belongs_to_virtual_table(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        let ends =
            ["_data", "_idx", "_content", "_docsize", "_config", "_node", "_parent", "_rowid"];
        let owner = ends.iter().find_map(|end| name.strip_suffix(end));
        self.virtual_tables.iter().any(|table| Some(table.as_str()) == owner)
    }

    /// Between tables of one shape, `INSERT INTO a SELECT * FROM b` copies rows without a check of
    /// their length. SQLite does not do that if the target has a trigger.
    fn prevent_raw_copies(&self, connection: &Connection) -> Result<()> {
        let tables = || self.tables.iter().filter(|(_, it)| it.key != TableKey::WithoutRowId);
        for (number, (name, table)) in tables().enumerate() {
            let is_inner = name.starts_with("sqlite_") || self.belongs_to_virtual_table(name);
            if !is_inner && tables().any(|(other, it)| other != name && it.shape == table.shape) {
                connection.execute_batch(&format!(
                    "CREATE TEMP TRIGGER {RESERVED}_copy_{number} AFTER INSERT ON main.{} WHEN 0 \
                     BEGIN SELECT 0; END",
                    table.name
                ))?;
            }
        }
        Ok(())
    }
}

impl StoredTable {
    /// The tables that its foreign keys refer to.
    pub(crate) fn parents(&self, connection: &Connection) -> Result<Vec<String>> {
        let keys = format!("PRAGMA main.foreign_key_list({})", self.name);
        all(connection, &keys, |row| row.get("table"))
    }

    /// The position of a stored column, once for each index that has it.
    pub(crate) fn indexed_columns(&self) -> impl Iterator<Item = usize> {
        self.indexes.values().flatten().filter_map(|key| match key {
            IndexKey::Column(position) => Some(*position),
            IndexKey::Computed => None,
        })
    }

    /// How many other values the index entries of one row have.
    pub(crate) fn computed_keys(&self) -> usize {
        self.indexes.values().flatten().filter(|key| matches!(key, IndexKey::Computed)).count()
    }

    fn load(connection: &Connection, name: &str) -> Result<Self> {
        let name = quoted(name);
        let mut shape = Vec::new();
        let column = |row: &Row<'_>| {
            shape.push(affinity_of(&row.get::<_, String>("type")?));
            Ok((quoted(&row.get::<_, String>("name")?), row.get("hidden")?))
        };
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
        let in_file = [those(&[PLAIN]), those(&[STORED])].concat().join(",");
        let lookup = format!("SELECT {in_file} FROM main.{name} WHERE {row_id} = ? -- {RESERVED}");
        let indexes = BTreeMap::new();
        StoredTable { name, key, stored, generated, lookup, indexes, shape }
            .with_indexes(connection)
    }

    fn with_indexes(mut self, connection: &Connection) -> Result<Self> {
        let list = format!("PRAGMA main.index_list({})", self.name);
        let indexes: Vec<(String, String)> =
            all(connection, &list, |row| Ok((row.get("name")?, row.get("origin")?)))?;
        for (index, origin) in indexes {
            // This index is the table itself.
            if origin == "pk" && self.key == TableKey::WithoutRowId {
                continue;
            }
            let key = |row: &Row<'_>| {
                let name = row.get::<_, Option<String>>("name")?.map(|name| quoted(&name));
                let position = self.stored.iter().position(|it| Some(it) == name.as_ref());
                let is_row_id = row.get::<_, i32>("cid")? == -1;
                Ok((!is_row_id).then_some(position.map_or(IndexKey::Computed, IndexKey::Column)))
            };
            let keys =
                all(connection, &format!("PRAGMA main.index_xinfo({})", quoted(&index)), key)?;
            self.indexes.insert(index, keys.into_iter().flatten().collect());
        }
        Ok(self)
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

/// Tells integers and texts from all other types, by the rules of SQLite.
fn affinity_of(declared: &str) -> Option<usize> {
    let declared = declared.to_ascii_uppercase();
    let rules: [&[&str]; 2] = [&["INT"], &["CHAR", "CLOB", "TEXT"]];
    rules.iter().position(|words| words.iter().any(|word| declared.contains(word)))
}
