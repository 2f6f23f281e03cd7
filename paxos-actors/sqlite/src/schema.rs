//! What the store knows about the tables of a service.

use std::collections::BTreeMap;
use std::sync::Arc;

use rusqlite::{Connection, Error, Result, Row};

use crate::authorizer::{RESERVED, may_list_columns};
use crate::tokens::tokens;
use crate::values::hash_value;

/// The table in which SQLite keeps the counters of `AUTOINCREMENT`.
pub(crate) const SEQUENCES: &str = "sqlite_sequence";

/// The kinds of columns, as `table_xinfo` reports them. The last two are generated.
pub(crate) const PLAIN: u8 = 0;
const VIRTUAL: u8 = 2;
pub(crate) const STORED: u8 = 3;

#[derive(Default)]
pub(crate) struct Schema {
    /// The tables with rows of their own, by name.
    pub(crate) tables: BTreeMap<String, Arc<StoredTable>>,
    /// In lower case.
    pub(crate) virtual_tables: Vec<String>,
    /// The length of the longest definition.
    pub(crate) longest_text: usize,
    /// The same for virtual tables.
    pub(crate) longest_virtual_text: usize,
    pub(crate) views: Vec<String>,
    /// Whether a view, a trigger or a virtual table may ask for the columns of a view.
    pub(crate) may_list_columns: bool,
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
    pub(crate) shape: Vec<Option<usize>>,
    /// The tables that its foreign keys refer to.
    pub(crate) parents: Vec<String>,
    /// The hash of its definition and of those of its indexes.
    definitions: u64,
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
        Schema::default().reload(connection)
    }

    /// The present schema. It shares the unchanged tables with this one.
    pub(crate) fn reload(&self, connection: &Connection) -> Result<Self> {
        let mut schema = Schema::default();
        let mut tables = Vec::new();
        let mut definitions = BTreeMap::new();
        let objects =
            "SELECT type, name, lower(tbl_name), rootpage, ifnull(sql, '') FROM main.sqlite_master";
        let object = |row: &Row<'_>| <(String, String, String, u32, String)>::try_from(row);
        for (kind, name, owner, root, sql) in all(connection, objects, object)? {
            let hash = definitions.entry(owner).or_insert(0);
            *hash = hash_value(hash_value(*hash, name.as_str().into()), sql.as_str().into());
            schema.longest_text = schema.longest_text.max(sql.len());
            schema.defers_keys |= kind == "table" && sql.to_ascii_lowercase().contains("deferred");
            schema.may_list_columns |= root == 0 && may_list_columns(&sql);
            match kind.as_str() {
                "view" => schema.views.push(name),
                "table" if root == 0 => {
                    schema.longest_virtual_text = schema.longest_virtual_text.max(sql.len());
                    schema.virtual_tables.push(name.to_ascii_lowercase());
                }
                "table" if !name.starts_with(RESERVED) => tables.push(name),
                _ => {}
            }
        }
        for name in tables {
            let definitions = definitions.get(&name.to_ascii_lowercase()).copied().unwrap_or(0);
            let table = match self.tables.get(&name) {
                Some(table) if table.definitions == definitions => table.clone(),
                _ => Arc::new(StoredTable::load(connection, &name, definitions)?),
            };
            schema.tables.insert(name, table);
        }
        Ok(schema)
    }

    /// The tables in the order of an export. `sqlite_sequence` comes last: inserts change it.
    pub(crate) fn exported_tables(&self) -> impl Iterator<Item = (&String, &Arc<StoredTable>)> {
        let others = self.tables.iter().filter(|(name, _)| *name != SEQUENCES);
        others.chain(self.tables.get_key_value(SEQUENCES))
    }

    /// Whether SQLite itself has created the table of this name.
    pub(crate) fn is_inner(&self, name: &str) -> bool {
        name.to_ascii_lowercase().starts_with("sqlite_") || self.belongs_to_virtual_table(name)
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
    /// The columns of an export: the row id, if there is one, and those that are not generated.
    pub(crate) fn exported_columns(&self) -> String {
        match self.key {
            TableKey::RowId(alias) => format!("{alias},{}", self.stored.join(",")),
            _ => self.stored.join(","),
        }
    }

    /// Reads those columns of all rows.
    pub(crate) fn select_all(&self) -> String {
        format!("SELECT {} FROM main.{} NOT INDEXED", self.exported_columns(), self.name)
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

    fn load(connection: &Connection, name: &str, definitions: u64) -> Result<Self> {
        let name = quoted(name);
        let mut shape = Vec::new();
        let column = |row: &Row<'_>| {
            shape.push(affinity_of(&row.get::<_, String>("type")?));
            Ok((quoted(&row.get::<_, String>("name")?), row.get("hidden")?))
        };
        let columns: Vec<(String, u8)> =
            all(connection, &format!("PRAGMA main.table_xinfo({name})"), column)?;
        let is_free = |alias: &&str| {
            !columns.iter().any(|column| column.0.eq_ignore_ascii_case(&quoted(alias)))
        };
        // Only a table without row ids is an index itself.
        let key = if connection.prepare(&format!("PRAGMA main.index_info({name})"))?.exists([])? {
            TableKey::WithoutRowId
        } else {
            ["rowid", "_rowid_", "oid"]
                .into_iter()
                .find(is_free)
                .map_or(TableKey::Hidden, TableKey::RowId)
        };
        let those = |kinds: &[u8]| -> Vec<_> {
            columns
                .iter()
                .filter(|column| kinds.contains(&column.1))
                .map(|column| column.0.clone())
                .collect()
        };
        let stored = those(&[PLAIN]);
        let generated = those(&[VIRTUAL, STORED]);
        let row_id = if let TableKey::RowId(alias) = key { alias } else { "NULL" };
        let in_file = [those(&[PLAIN]), those(&[STORED])].concat().join(",");
        let lookup = format!("SELECT {in_file} FROM main.{name} WHERE {row_id} = ? -- {RESERVED}");
        let keys = format!("PRAGMA main.foreign_key_list({name})");
        let parents = all(connection, &keys, |row| row.get("table"))?;
        let indexes = BTreeMap::new();
        StoredTable { name, key, stored, generated, lookup, indexes, shape, parents, definitions }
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
                let position = self.stored.iter().position(|column| Some(column) == name.as_ref());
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

/// The names of the tables that SQLite creates for the virtual table with this name and definition.
/// They depend on its options, so a user's table `notes_content` need not belong to `notes`.
pub(crate) fn inner_tables(name: &str, definition: &str) -> Result<Vec<String>> {
    let using = tokens(definition).find(|token| token.is("USING")).ok_or(Error::InvalidQuery)?;
    let scratch = Connection::open_in_memory()?;
    scratch
        .execute(&format!("CREATE VIRTUAL TABLE {RESERVED} {}", &definition[using.start..]), [])?;
    let tables = "SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage > 0";
    all(&scratch, tables, |row| Ok(row.get::<_, String>(0)?.replacen(RESERVED, name, 1)))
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
pub(crate) fn affinity_of(declared: &str) -> Option<usize> {
    let declared = declared.to_ascii_uppercase();
    let rules: [&[&str]; 2] = [&["INT"], &["CHAR", "CLOB", "TEXT"]];
    rules.iter().position(|words| words.iter().any(|word| declared.contains(word)))
}
