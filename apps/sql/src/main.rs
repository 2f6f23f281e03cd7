//! The command line of the SQL database.

use std::io;
use std::num::IntErrorKind;
use std::process::ExitCode;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, Subcommand};
use data_encoding::HEXLOWER;
use paxos_actors::client::ClientError;
use paxos_actors::{ClientOf, OnDisk};
use paxos_app::Program;
use paxos_app::exit::{Exit, Fault};
use paxos_app::internal::escape_text;
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use paxos_core::internal::without_bom;
use paxos_sqlite::SqlStore;
use sql::{SqlCommand, SqlQuery, SqlText, SqlValue};

type Service = OnDisk<SqlStore<SqlText>>;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = r#"Examples:
  sql dev
  sql exec 'CREATE TABLE guests (name TEXT UNIQUE)' --cluster dev/cluster.toml
  sql select 'SELECT * FROM guests' --cluster dev/cluster.toml"#;

const EXEC_EXAMPLES: &str = r#"Examples:
  sql exec 'CREATE TABLE guests (name TEXT UNIQUE)'
  sql exec 'INSERT INTO guests VALUES (?) RETURNING rowid' --param '"Ada"'
  sql exec - --identity admin --timeout 10m < schema.sql"#;

const SELECT_EXAMPLES: &str = r#"Examples:
  sql select 'SELECT * FROM guests'
  sql select 'SELECT name FROM guests WHERE rowid > :id' --param id=7 -o json
  sql select 'SELECT count(*) FROM guests' --read stale --timeout 30s"#;

/// A replicated SQLite database
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
enum Command {
    /// Run statements as one transaction; exit with 1 if one is refused
    #[command(after_help = EXEC_EXAMPLES)]
    Exec(StatementArguments),
    /// Print the result of a statement that only reads, with tabs between the columns
    ///
    /// NULL is printed as \N, and a blob as \x and hexadecimal digits. In a text, a backslash is
    /// doubled, and a tab or a line feed becomes \t or \n.
    #[command(after_help = SELECT_EXAMPLES)]
    Select {
        #[command(flatten)]
        statement: StatementArguments,
        #[command(flatten)]
        read: ReadOption,
    },
}

#[derive(Args)]
struct StatementArguments {
    /// The SQL, or - to read it from stdin
    text: String,

    /// The value of the next `?` as JSON, or NAME=JSON for `:NAME`
    #[arg(long = "param", value_name = "JSON", allow_negative_numbers = true, value_parser = parse)]
    params: Vec<Parameter>,

    #[command(flatten)]
    common: Common,
}

#[derive(Clone)]
struct Parameter {
    name: Option<String>,
    value: SqlValue,
}

impl StatementArguments {
    fn sql(&self) -> io::Result<String> {
        match self.text.as_str() {
            "-" => Ok(without_bom(io::read_to_string(io::stdin())?.as_str()).to_owned()),
            text => Ok(text.to_owned()),
        }
    }

    fn command(&self) -> anyhow::Result<SqlCommand> {
        let mut command = SqlCommand::new(self.sql()?, Vec::new());
        for Parameter { name, value } in self.params.iter().cloned() {
            match name {
                Some(name) if command.named.contains_key(&name) => {
                    return Err(Fault::usage(format!("--param has two values for {name}")).into());
                }
                Some(name) => drop(command.named.insert(name, value)),
                None => command.params.push(value),
            }
        }
        Ok(command)
    }

    fn exec(&self, output: &Output) -> anyhow::Result<Exit> {
        let command = self.command()?;
        let execute = async |client: &ClientOf<Service>| Ok(client.execute(&command).await?);
        let reply = self.common.with_typed_client(execute)?;
        let text = if reply.columns.is_empty() {
            format!("changed rows: {}", reply.changes)
        } else {
            table(&reply.columns, &reply.rows)
        };
        output.result(text, &reply)?;
        Ok(Exit::Done)
    }

    /// Prints nothing before the last page, because a node without the cursor may refuse a page.
    fn select(&self, level: ReadOption, output: &Output) -> anyhow::Result<Exit> {
        let SqlCommand { sql, params, named, .. } = self.command()?;
        let mut query = SqlQuery::new(sql, params, None);
        query.named = named;
        query.cursor = getrandom::u64().ok();
        let read = self.common.with_typed_client(async |client: &ClientOf<Service>| {
            let level = level.apply_to(client)?;
            let mut rows = Vec::new();
            loop {
                let mut read = match client.read(&query, level).await {
                    // A node of release 0.3.0 does not know the field.
                    Err(ClientError::Rejected(_)) if query.cursor.take().is_some() => continue,
                    read => read?,
                };
                rows.append(&mut read.answer.rows);
                query.after = read.answer.next;
                if query.after.is_none() {
                    read.answer.rows = rows;
                    return Ok(read);
                }
            }
        })?;
        let page = &read.answer;
        output.answer(&table(&page.columns, &page.rows), page, read.source)?;
        Ok(Exit::Done)
    }
}

fn parse(argument: &str) -> Result<Parameter, String> {
    let (name, json) = match argument.split_once('=') {
        Some((name, json)) if !name.contains('"') => (Some(name.to_owned()), json),
        _ => (None, argument),
    };
    // The parser of JSON would round such an integer to a float.
    if let Err(error) = json.trim().parse::<i64>()
        && matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow)
        && !json.contains(['.', 'e', 'E'])
    {
        return Err(
            r#"an integer of SQLite has 64 bits with a sign; write a text as '"text"'"#.into()
        );
    }
    match serde_json::from_str(json) {
        Ok(value) => Ok(Parameter { name, value }),
        Err(error) => Err(format!(r#"{error}; write a text as '"text"'"#)),
    }
}

fn table(columns: &[String], rows: &[Vec<SqlValue>]) -> String {
    let mut lines = vec![Vec::from_iter(columns.iter().map(|name| escaped(name))).join("\t")];
    lines.extend(rows.iter().map(|row| Vec::from_iter(row.iter().map(cell)).join("\t")));
    lines.join("\n")
}

/// No text looks like NULL or a blob, because its backslashes are doubled.
fn cell(value: &SqlValue) -> String {
    match value {
        SqlValue::Null => r"\N".to_owned(),
        SqlValue::Blob { blob: base64 } | SqlValue::RawText { raw_text: base64 }
            if let Ok(bytes) = BASE64_STANDARD.decode(base64) =>
        {
            format!(r"\x{}", HEXLOWER.encode(&bytes))
        }
        other => escaped(&other.to_string()),
    }
}

fn escaped(text: &str) -> String {
    escape_text(&text.replace('\\', r"\\")).replace('\t', r"\t").replace('\n', r"\n")
}

fn main() -> ExitCode {
    let program = Program::<Service>::new().named("sql", env!("CARGO_PKG_VERSION"));
    program.run_with(|command, output| match command {
        Command::Exec(statement) => statement.exec(output),
        Command::Select { statement, read } => statement.select(read, output),
    })
}
