//! Decides which statements a service may compile.

use rusqlite::hooks::{AuthAction, AuthContext};

/// The names of the store's own tables, triggers and functions begin with this, and its cached
/// statements contain it. SQLite reports not every read, so the text of a statement is checked.
pub(crate) const RESERVED: &str = "paxos_store";

/// These pragmas show only the schema.
const PRAGMAS: [&str; 7] = [
    "table_info",
    "table_xinfo",
    "index_list",
    "index_info",
    "index_xinfo",
    "foreign_key_list",
    // R*Trees read it.
    "page_size",
];

/// What a statement does besides reading and changing rows.
#[derive(Clone, Default)]
pub(crate) struct StatementKind {
    /// It changes the schema, or `sqlite_sequence`.
    pub(crate) changes_schema: bool,
    pub(crate) altered_table: Option<String>,
}

impl StatementKind {
    pub(crate) fn note(&mut self, action: AuthAction<'_>) {
        match action {
            AuthAction::AlterTable { table_name, .. } => {
                (self.changes_schema, self.altered_table) = (true, Some(table_name.to_owned()));
            }
            // All other changes of the schema write `sqlite_master`.
            AuthAction::Insert { table_name } | AuthAction::Delete { table_name } => {
                self.changes_schema |= table_name.starts_with("sqlite_");
            }
            // A virtual table compiles an update of `sqlite_master` when it is connected.
            AuthAction::Update { table_name: "sqlite_sequence", .. } => self.changes_schema = true,
            _ => {}
        }
    }
}

/// Checks the text of a statement.
pub(crate) fn check_text(sql: &str) -> Result<(), String> {
    let mut parts = sql.as_bytes().windows(RESERVED.len());
    match parts.any(|part| part.eq_ignore_ascii_case(RESERVED.as_bytes())) {
        true => Err(format!("a statement may not contain `{RESERVED}`, which the store uses")),
        false => Ok(()),
    }
}

/// Checks one action. While a statement `is_running`, a virtual table compiles one of its own.
pub(crate) fn check_action(context: &AuthContext<'_>, is_running: bool) -> Result<(), String> {
    let (what, why) = match context.action {
        AuthAction::Attach { .. } | AuthAction::Detach { .. } => {
            ("ATTACH", "other databases are not replicated")
        }
        AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => {
            ("BEGIN, COMMIT, ROLLBACK or SAVEPOINT", "each command is one transaction")
        }
        AuthAction::Analyze { .. } => ("ANALYZE", "statistics would differ between nodes"),
        AuthAction::CreateTempTable { .. }
        | AuthAction::CreateTempIndex { .. }
        | AuthAction::CreateTempTrigger { .. }
        | AuthAction::CreateTempView { .. } => ("a temporary object", "a restart would lose it"),
        // FTS5 reads it, with the name of its database. `pragma_data_version` has no such name.
        AuthAction::Pragma { pragma_name: "data_version", .. }
            if is_running && context.database_name.is_some() =>
        {
            return Ok(());
        }
        AuthAction::Pragma { pragma_name, pragma_value } => {
            let name = pragma_name.to_ascii_lowercase();
            if PRAGMAS.contains(&name.as_str()) && (name != "page_size" || pragma_value.is_none()) {
                return Ok(());
            }
            ("this PRAGMA", "it concerns one node, and not the replicated data")
        }
        AuthAction::Unknown { .. } => ("this statement", "the store does not know it"),
        _ => return Ok(()),
    };
    Err(format!("{what} is not allowed: {why}"))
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
