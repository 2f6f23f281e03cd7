//! Decides which statements a service may compile.

use libsqlite3_sys as sys;

use crate::catalog::PRAGMAS;
use crate::ffi::SqlAction;
use crate::tokens::contains;

/// The names of the store's own tables, triggers and functions begin with this, and its cached
/// statements contain it. SQLite reports not every read, so the text of a statement is checked.
pub(crate) const RESERVED: &str = "paxos_store";

/// What a statement does besides reading and changing rows.
#[derive(Clone, Default)]
pub(crate) struct StatementKind {
    pub(crate) changes_schema: bool,
    pub(crate) altered_table: Option<String>,
    pub(crate) dropped_table: Option<String>,
    pub(crate) indexed_table: Option<String>,
    creates_table: bool,
    selects: bool,
}

impl StatementKind {
    /// Whether it changes the schema, and the stored data bounds its work.
    pub(crate) fn is_schema_work(&self) -> bool {
        self.changes_schema && !(self.creates_table && self.selects)
    }

    pub(crate) fn note(&mut self, action: &SqlAction<'_>) {
        let table = action.first.as_deref().unwrap_or_default();
        match action.code {
            sys::SQLITE_ALTER_TABLE => {
                self.changes_schema = true;
                self.altered_table = action.second.as_deref().map(str::to_owned);
            }
            sys::SQLITE_CREATE_TABLE => self.creates_table = true,
            sys::SQLITE_CREATE_INDEX if !self.creates_table && self.altered_table.is_none() => {
                self.indexed_table = action.second.as_deref().map(str::to_owned);
            }
            sys::SQLITE_SELECT => self.selects = true,
            sys::SQLITE_DROP_TABLE => self.dropped_table = Some(table.to_ascii_lowercase()),
            // All other changes of the schema do this. An update is no sign of one: a virtual
            // table compiles it when it is connected.
            sys::SQLITE_INSERT | sys::SQLITE_DELETE => {
                self.changes_schema |= matches!(table, "sqlite_master" | "sqlite_temp_master");
            }
            _ => {}
        }
    }
}

/// Checks the text of a statement.
pub(crate) fn check_text(sql: &str) -> Result<(), String> {
    if contains(sql, RESERVED) {
        return Err(format!("a statement may not contain `{RESERVED}`, which the store uses"));
    }
    Ok(())
}

/// Whether a text may ask a pragma for the columns of a table or a view.
pub(crate) fn may_list_columns(sql: &str) -> bool {
    contains(sql, "table_info") || contains(sql, "table_xinfo")
}

/// The table or view whose columns an action lists, in lower case.
pub(crate) fn listed_table(action: &SqlAction<'_>) -> Option<String> {
    if action.code != sys::SQLITE_PRAGMA || !may_list_columns(action.first.as_deref()?) {
        return None;
    }
    action.second.as_deref().map(str::to_ascii_lowercase)
}

/// Checks one action. While a statement of some kind is `running`, SQLite compiles one of its own.
pub(crate) fn check_action(
    action: &SqlAction<'_>,
    running: Option<&StatementKind>,
) -> Result<(), String> {
    let (what, why) = match action.code {
        sys::SQLITE_ATTACH | sys::SQLITE_DETACH => ("ATTACH", "other databases are not replicated"),
        sys::SQLITE_TRANSACTION | sys::SQLITE_SAVEPOINT => {
            ("BEGIN, COMMIT, ROLLBACK or SAVEPOINT", "each command is one transaction")
        }
        sys::SQLITE_ANALYZE => ("ANALYZE", "statistics would differ between nodes"),
        sys::SQLITE_CREATE_TEMP_TABLE
        | sys::SQLITE_CREATE_TEMP_INDEX
        | sys::SQLITE_CREATE_TEMP_TRIGGER
        | sys::SQLITE_CREATE_TEMP_VIEW => ("a temporary object", "a restart would lose it"),
        sys::SQLITE_PRAGMA if !allows_pragma(action, running) => {
            let name = action.first.as_deref().unwrap_or_default();
            return Err(format!("{name}: this PRAGMA is not allowed, only those about the schema"));
        }
        _ => return Ok(()),
    };
    Err(format!("{what} is not allowed: {why}"))
}

fn allows_pragma(action: &SqlAction<'_>, running: Option<&StatementKind>) -> bool {
    match action.first.as_deref().unwrap_or_default().to_ascii_lowercase().as_str() {
        // FTS5 reads it, with the name of its database. `pragma_data_version` has no such name.
        "data_version" => running.is_some() && action.names_database,
        // Virtual tables read them.
        "page_size" | "encoding" => action.second.is_none(),
        // `ADD COLUMN` checks its constraints with it.
        "quick_check" => running.is_some_and(|kind| kind.altered_table.is_some()),
        name => PRAGMAS.contains(&name),
    }
}

/// SQLite gives a random name such as `a:3141592` to the sixth column `a` of a subquery.
pub(crate) fn check_column_name(name: &str) -> Result<(), String> {
    match name.rsplit_once(':').and_then(|(base, number)| Some((base, number.parse().ok()?))) {
        Some((base, 5..=u32::MAX)) => {
            Err(format!("too many columns have the name {base:?}: name them with AS"))
        }
        _ => Ok(()),
    }
}
