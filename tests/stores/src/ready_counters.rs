//! The service `counter` on the ready stores, so that its clients and its tests can use them.

use crate::Command;
use counter::machine::PAGE_MAX;
use counter::{Answer, CounterError, CounterService, Query};
use paxos_actors::{Context, Encoding, ServiceRefusal, StateMachine};
use paxos_kv::{KvReader, KvService, KvTransaction, QueryContext};
use paxos_sqlite::rusqlite::{self, OptionalExtension, ffi};
use paxos_sqlite::{Row, SqlReader, SqlService, SqlTransaction, params};

use crate::ballast::ballast_of;
use crate::failures::{fail_at, is_edited};
use crate::reminders::remind;

/// Counters in either store.
pub struct ReadyCounters;

type Reply = Result<u64, CounterError>;

impl KvService for ReadyCounters {
    const NAME: &'static str = CounterService::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;

    fn apply(
        keys: &mut KvTransaction,
        context: &mut Context,
        command: Command,
    ) -> Result<Reply, ServiceRefusal> {
        for (key, value) in ballast_of(context, &command) {
            keys.put(key, value)?;
        }
        let (name, reply) = changed(command, |name| keys.get_as(name))?;
        if let Ok(value) = reply {
            keys.put_as(&name, &value)?;
            remind(keys, context)?;
            context.publish(&name, &value);
            fail_at(&name).expect("only its disk can make this store fail");
        }
        Ok(reply)
    }

    fn query(keys: &KvReader, _: &QueryContext, query: Query) -> Result<Answer, ServiceRefusal> {
        let first = match query {
            Query::Get { name } => return Ok(Answer::Value(keys.get_as(name)?.unwrap_or(0))),
            Query::List { after } => after.unwrap_or_else(|| "\u{1}".to_owned()) + "\0",
        };
        let counter = |(name, value): (_, Vec<u8>)| -> Result<_, ServiceRefusal> {
            Ok((String::from_utf8(name)?, KvReader::decode(&value)?))
        };
        let page = keys.page(first.., PAGE_MAX)?.entries;
        page.into_iter().map(counter).collect::<Result<_, _>>().map(Answer::Page)
    }
}

impl SqlService for ReadyCounters {
    const NAME: &'static str = CounterService::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    type Command = Command;
    type Reply = Reply;
    type Query = Query;
    type Answer = Answer;

    fn migrate(database: &SqlTransaction, _to: u32) -> Result<(), ServiceRefusal> {
        database.execute("CREATE TABLE counters (name TEXT PRIMARY KEY, value)", params![])?;
        Ok(())
    }

    fn apply(
        database: &SqlTransaction,
        context: &mut Context,
        command: Command,
    ) -> Result<Reply, ServiceRefusal> {
        let ballast = ballast_of(context, &command);
        if !ballast.is_empty() {
            database.execute("CREATE TABLE IF NOT EXISTS ballast (value)", params![])?;
        }
        for (_, value) in ballast {
            database.execute("INSERT INTO ballast VALUES (?)", params![value])?;
        }
        let (name, reply) = changed(command, |name| value_in(database, name))?;
        if let Ok(value) = reply {
            database.execute("REPLACE INTO counters VALUES (?, ?)", params![name, value as i64])?;
            context.publish(&name, &value);
            if let Err(error) = fail_at(&name) {
                fail_statement(database, error.to_string())?;
            }
        }
        Ok(reply)
    }

    fn query(
        database: &SqlReader,
        _: &QueryContext,
        query: Query,
    ) -> Result<Answer, ServiceRefusal> {
        let after = match query {
            Query::Get { name } => {
                return Ok(Answer::Value(value_in(database, &name)?.unwrap_or(0)));
            }
            Query::List { after } => after.unwrap_or_default(),
        };
        let page = "SELECT * FROM counters WHERE name > ? ORDER BY name LIMIT ?";
        let counter = |row: &Row<'_>| Ok((row.get(0)?, row.get::<_, i64>(1)? as u64));
        Ok(Answer::Page(database.query(page, params![after, PAGE_MAX as i64], counter)?))
    }
}

/// The counter of a command, and its new value.
pub(crate) fn changed(
    command: Command,
    value_of: impl Fn(&str) -> Result<Option<u64>, ServiceRefusal>,
) -> Result<(String, Reply), ServiceRefusal> {
    let (Command::Incr { name, .. } | Command::Set { name, .. }) = &command;
    let present = value_of(name)?.unwrap_or(0);
    let reply = match command {
        Command::Incr { by, .. } => Ok(present.wrapping_add(by - u64::from(is_edited("fee")))),
        Command::Set { value, if_value, .. }
            if if_value.is_none_or(|expected| expected == present) =>
        {
            Ok(value)
        }
        Command::Set { .. } if is_edited("error") => Err(CounterError::Differs { present: 0 }),
        Command::Set { .. } => Err(CounterError::Differs { present }),
    };
    Ok((name.clone(), reply))
}

/// Ends a statement with an error that the store takes for a fault of SQLite.
fn fail_statement(database: &SqlReader, message: String) -> rusqlite::Result<()> {
    let error = rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), Some(message));
    database.query_row("SELECT 1", params![], |_| Err(error))
}

fn value_in(database: &SqlReader, name: &str) -> Result<Option<u64>, ServiceRefusal> {
    let select = "SELECT value FROM counters WHERE name = ?";
    let value = database.query_row(select, params![name], |row| row.get::<_, i64>(0));
    Ok(value.optional()?.map(|value| value as u64))
}
