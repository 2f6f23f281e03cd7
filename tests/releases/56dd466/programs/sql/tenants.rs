//! Notes of several tenants on SQLite, with tokens, an access rule, a route and a leader task.
//! `TENANT_TOKENS` names the tenant of each token, as in `ada=TOKEN,bob=TOKEN`.

use std::collections::HashMap;
use std::process::ExitCode;
use std::time::Duration;

use paxos_actors::http::{Method, web};
use paxos_actors::{Access, AccessContext, ClientOf, Context, OnDisk, ServiceRefusal};
use paxos_sqlite::{QueryContext, SqlReader, SqlService, SqlStore, SqlTransaction, params};
use serde::{Deserialize, Serialize};

type Service = OnDisk<SqlStore<Notes>>;
type Result<T> = std::result::Result<T, ServiceRefusal>;

const SCHEMA: &str = "
    CREATE TABLE notes (id INTEGER PRIMARY KEY, owner TEXT, text TEXT, expires INTEGER);
    CREATE INDEX notes_by_owner ON notes (owner);
    CREATE INDEX notes_by_expiry ON notes (expires);
    CREATE TABLE readers (owner TEXT, reader TEXT, PRIMARY KEY (owner, reader))";
const WRITE: &str = "INSERT INTO notes (owner, text, expires) VALUES (?, ?, unixepoch() + ?)";
const SHARE: &str = "INSERT OR IGNORE INTO readers VALUES (?, ?)";
const REVOKE: &str = "DELETE FROM readers WHERE owner = ? AND reader = ?";
const PURGE: &str =
    "DELETE FROM notes WHERE id IN (SELECT id FROM notes WHERE expires <= unixepoch() LIMIT 1000)";

pub(crate) struct Notes;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Command {
    Write { text: String, keep_seconds: Option<u32> },
    Share { reader: String },
    Revoke { reader: String },
    Purge,
}

impl SqlService for Notes {
    const NAME: &'static str = "tenants";
    type Command = Command;
    /// The number of changed rows.
    type Reply = u64;
    /// A tenant. The answer has its newest 100 notes.
    type Query = String;
    type Answer = Vec<String>;

    fn migrate(database: &SqlTransaction, _to: u32) -> Result<()> {
        database.execute(SCHEMA, params![])?;
        Ok(())
    }

    fn allows(
        database: &SqlReader,
        caller: AccessContext,
        access: Access<Command, String>,
    ) -> Result<bool> {
        Ok(match (access, caller.user()) {
            (Access::Command(Command::Purge), _) => caller.identity == "app",
            (Access::Command(_), Some(_)) => true,
            (Access::Query(owner), Some(user)) => {
                let sql = "SELECT count(*) FROM readers WHERE owner = ? AND reader = ?";
                owner == user || database.query_row(sql, params![owner, user], |row| row.get(0))?
            }
            _ => false,
        })
    }

    fn adds_data(command: &Command) -> bool {
        !matches!(command, Command::Revoke { .. } | Command::Purge)
    }

    fn apply(database: &SqlTransaction, context: &mut Context, command: Command) -> Result<u64> {
        let owner = context.caller().user();
        Ok(match command {
            Command::Write { text, .. } | Command::Share { reader: text } if text.len() > 2000 => {
                return Err(ServiceRefusal::new("a text has at most 2,000 bytes"));
            }
            Command::Write { text, keep_seconds } => {
                database.execute(WRITE, params![owner, text, keep_seconds])?
            }
            Command::Share { reader } => database.execute(SHARE, params![owner, reader])?,
            Command::Revoke { reader } => database.execute(REVOKE, params![owner, reader])?,
            Command::Purge => database.execute(PURGE, params![])?,
        })
    }

    fn query(database: &SqlReader, _: &QueryContext, owner: String) -> Result<Vec<String>> {
        let sql = "SELECT text FROM notes WHERE owner = ? ORDER BY id DESC LIMIT 100";
        Ok(database.query(sql, params![owner], |row| row.get(0))?)
    }
}

async fn purge_expired_notes(client: ClientOf<Service>, _fence: u64) {
    loop {
        if let Err(error) = client.execute(&Command::Purge).await {
            eprintln!("cannot purge expired notes: {error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

fn tenants_by_token() -> HashMap<String, String> {
    let list = std::env::var("TENANT_TOKENS").unwrap_or_default();
    let pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.filter(|(_, token)| !token.is_empty());
    pairs.map(|(tenant, token)| (token.to_owned(), tenant.to_owned())).collect()
}

fn main() -> ExitCode {
    paxos_app::program::<Service>()
        .node(|node| {
            let tenants = tenants_by_token();
            node.authenticate(move |login| tenants.get(login.bearer_token()?).cloned())
        })
        .route(Method::GET, "/v1/notes/{owner}", async |caller, owner: web::Path<String>| {
            Ok(web::Json(caller.query(&owner.into_inner()).await?))
        })
        .lead(purge_expired_notes)
        .run()
}
