//! A replicated SQLite database that takes SQL text: the smallest service on `paxos-sqlite`.
#![allow(missing_docs, reason = "the fields of commands need no words")]

mod value;

use paxos_actors::Context;
use paxos_sqlite::{
    PAGE_BYTES, PageToken, QueryContext, ServiceRefusal, SqlPage, SqlReader, SqlService,
    SqlTransaction, ToSql,
};
use serde::{Deserialize, Serialize};

pub use self::value::SqlValue;

#[non_exhaustive]
pub struct SqlText;

/// One or more statements, which run as one transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SqlCommand {
    pub sql: String,
    #[serde(default)]
    pub params: Vec<SqlValue>,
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
}

impl SqlCommand {
    pub fn new(sql: impl Into<String>, params: Vec<SqlValue>) -> Self {
        SqlCommand { sql: sql.into(), params }
    }
}

impl SqlQuery {
    pub fn new(sql: impl Into<String>, params: Vec<SqlValue>, after: Option<PageToken>) -> Self {
        SqlQuery { sql: sql.into(), params, after }
    }
}

impl SqlService for SqlText {
    const NAME: &'static str = "sql";
    type Command = SqlCommand;
    type Reply = SqlReply;
    type Query = SqlQuery;
    type Answer = SqlPage<Vec<SqlValue>>;

    fn apply(
        database: &SqlTransaction<'_>,
        _: &mut Context<'_>,
        SqlCommand { sql, params }: SqlCommand,
    ) -> Result<SqlReply, ServiceRefusal> {
        let page = database.page(&sql, &listed(&params), None, SqlValue::all_of)?;
        let SqlPage { columns, rows, changes, next: None, .. } = page else {
            return Err(ServiceRefusal::new(format!(
                "a command may return at most {PAGE_BYTES} bytes"
            )));
        };
        Ok(SqlReply { changes, last_insert_rowid: database.last_insert_rowid(), columns, rows })
    }

    fn query(
        database: &SqlReader<'_>,
        _: &QueryContext,
        SqlQuery { sql, params, after }: SqlQuery,
    ) -> Result<Self::Answer, ServiceRefusal> {
        Ok(database.page(&sql, &listed(&params), after, SqlValue::all_of)?)
    }

    fn adds_data(command: &SqlCommand) -> bool {
        let removes = |word: &str| ["DELETE", "DROP"].contains(&&*word.to_ascii_uppercase());
        !command.sql.split(';').filter_map(|it| it.split_whitespace().next()).all(removes)
    }
}

fn listed(params: &[SqlValue]) -> Vec<&dyn ToSql> {
    params.iter().map(|value| value as &dyn ToSql).collect()
}
