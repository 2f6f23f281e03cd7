//! A replicated SQLite database that takes SQL text: the smallest service on `paxos-sqlite`.
#![allow(missing_docs, reason = "the fields of commands need no words")]

mod value;

use std::collections::BTreeMap;

use paxos_actors::{AccessContext, Context};
use paxos_sqlite::{
    PAGE_BYTES, PageToken, QueryContext, ServiceRefusal, SqlPage, SqlReader, SqlService,
    SqlTransaction, ToSql,
};
use serde::{Deserialize, Serialize};

use self::value::EXACT_VERSION;
pub use self::value::{Infinity, SqlValue};

/// Enough for an index on about 60 million rows.
const ADMIN_STEPS: u64 = 1_000_000_000;

#[non_exhaustive]
pub struct SqlText;

/// One or more statements, which run as one transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SqlCommand {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<SqlValue>,
    /// The values of parameters such as `:name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, SqlValue>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SqlReply {
    pub changes: u64,
    pub last_insert_rowid: i64,
    /// The result of the last statement, for example of its `RETURNING`.
    pub columns: Vec<String>,
    pub rows: Vec<Vec<SqlValue>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SqlQuery {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<SqlValue>,
    /// The field `next` of the previous page.
    #[serde(default)]
    pub after: Option<PageToken>,
    /// The values of parameters such as `:name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub named: BTreeMap<String, SqlValue>,
    /// A random number that is the same for all pages of a result. The node then runs the statement
    /// only once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<u64>,
}

impl SqlCommand {
    pub fn new(sql: impl Into<String>, params: Vec<SqlValue>) -> Self {
        SqlCommand { sql: sql.into(), params, named: BTreeMap::new() }
    }
}

impl SqlQuery {
    pub fn new(sql: impl Into<String>, params: Vec<SqlValue>, after: Option<PageToken>) -> Self {
        SqlQuery { sql: sql.into(), params, after, named: BTreeMap::new(), cursor: None }
    }
}

impl SqlService for SqlText {
    const NAME: &'static str = "sql";
    /// Version 2 adds parameters by name, and large changes of the schema by administrators. In
    /// version 3, no value changes on its way.
    const VERSION: u32 = 3;
    /// Each version takes any schema.
    const FILE_VERSION: Option<u32> = Some(1);
    type Command = SqlCommand;
    type Reply = SqlReply;
    type Query = SqlQuery;
    type Answer = SqlPage<Vec<SqlValue>>;

    fn apply(
        database: &SqlTransaction<'_>,
        context: &mut Context<'_>,
        SqlCommand { sql, params, named }: SqlCommand,
    ) -> Result<SqlReply, ServiceRefusal> {
        check_parameters(context.version, &params, &named)?;
        let named = by_name(&named);
        let page = database.named(&named).page(&sql, &listed(&params), None, SqlValue::all_of)?;
        let SqlPage { columns, mut rows, changes, next: None, .. } = page else {
            return Err(ServiceRefusal::new(format!(
                "a command may return at most {PAGE_BYTES} bytes"
            )));
        };
        adapt_rows(context.version, &mut rows);
        Ok(SqlReply { changes, last_insert_rowid: database.last_insert_rowid(), columns, rows })
    }

    fn query(
        database: &SqlReader<'_>,
        context: &QueryContext,
        SqlQuery { sql, params, after, named, cursor }: SqlQuery,
    ) -> Result<Self::Answer, ServiceRefusal> {
        let version = context.caller().version;
        check_parameters(version, &params, &named)?;
        let params = listed(&params);
        let named = by_name(&named);
        let database = database.named(&named);
        let mut page = match cursor {
            Some(cursor) => database.page_of_cursor(&sql, &params, cursor, after, |row| {
                Ok(row.iter().copied().map(SqlValue::of).collect())
            }),
            None => database.page(&sql, &params, after, SqlValue::all_of),
        }?;
        adapt_rows(version, &mut page.rows);
        Ok(page)
    }

    fn schema_steps_max(caller: AccessContext<'_>) -> u64 {
        if caller.is_admin() && caller.version >= 2 { ADMIN_STEPS } else { 0 }
    }

    fn introduced_in(command: &SqlCommand) -> u32 {
        let mut values = command.params.iter().chain(command.named.values());
        if values.any(|value| value.older_form().is_some()) {
            return EXACT_VERSION;
        }
        if command.named.is_empty() { 1 } else { 2 }
    }

    fn adds_data(command: &SqlCommand) -> bool {
        let verbs = ["DELETE", "DROP", "BEGIN", "COMMIT", "END"];
        let removes = |word: &str| verbs.contains(&&*word.to_ascii_uppercase());
        !command
            .sql
            .split(';')
            .filter_map(|statement| statement.split_whitespace().next())
            .all(removes)
    }
}

fn check_parameters(
    version: u32,
    params: &[SqlValue],
    named: &BTreeMap<String, SqlValue>,
) -> Result<(), ServiceRefusal> {
    if version < EXACT_VERSION {
        return Ok(());
    }
    params.iter().chain(named.values()).try_for_each(SqlValue::check_exact)
}

/// Gives each value the form that it has in this version.
fn adapt_rows(version: u32, rows: &mut [Vec<SqlValue>]) {
    if version >= EXACT_VERSION {
        return;
    }
    for value in rows.iter_mut().flatten() {
        if let Some(older) = value.older_form() {
            *value = older;
        }
    }
}

fn listed(params: &[SqlValue]) -> Vec<&dyn ToSql> {
    params.iter().map(|value| value as &dyn ToSql).collect()
}

fn by_name(named: &BTreeMap<String, SqlValue>) -> Vec<(&str, &dyn ToSql)> {
    named.iter().map(|(name, value)| (name.as_str(), value as &dyn ToSql)).collect()
}
