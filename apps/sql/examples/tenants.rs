//! Notes of several tenants on SQLite, with tokens, an access rule, a route and a leader task.
//! The database has only the hash of each token, so a log or a backup reveals none.
//! `TENANT_TOKENS` can name further tokens, as in `ada=TOKEN,bob=TOKEN`.

use std::process::ExitCode;
use std::time::Duration;

use data_encoding::HEXLOWER;
use paxos_actors::http::{HttpLogin, LoginResult, Method, web};
use paxos_actors::{Access, AccessContext, ClientOf, Context, OnDisk, ServiceRefusal};
use paxos_sqlite::{QueryContext, SqlReader, SqlService, SqlStore, SqlTransaction, params};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

type Service = OnDisk<SqlStore<Notes>>;
type Result<T> = std::result::Result<T, ServiceRefusal>;

const SCHEMA: &str = "
    CREATE TABLE notes (id INTEGER PRIMARY KEY, owner TEXT, text TEXT, expires INTEGER);
    CREATE INDEX notes_by_owner ON notes (owner);
    CREATE INDEX notes_by_expiry ON notes (expires);
    CREATE TABLE readers (owner TEXT, reader TEXT, PRIMARY KEY (owner, reader))";
const TOKENS: &str = "CREATE TABLE tokens (tenant TEXT PRIMARY KEY, sha256 TEXT UNIQUE)";
const SET_TOKEN: &str =
    "INSERT INTO tokens VALUES (?, ?) ON CONFLICT (tenant) DO UPDATE SET sha256 = excluded.sha256";
const TENANT: &str = "SELECT tenant FROM tokens WHERE sha256 = ?";
const NOTES: &str = "SELECT text FROM notes WHERE owner = ? ORDER BY id DESC LIMIT 100";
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
    SetToken { tenant: String, sha256: Option<String> },
}

impl SqlService for Notes {
    const NAME: &'static str = "tenants";
    const VERSION: u32 = 2;
    type Command = Command;
    /// The number of changed rows.
    type Reply = u64;
    /// A tenant, for its newest 100 notes. From `app`: the hash of a token, for its tenant.
    type Query = String;
    type Answer = Vec<String>;

    fn migrate(database: &SqlTransaction, to: u32) -> Result<()> {
        database.execute(if to == 1 { SCHEMA } else { TOKENS }, params![])?;
        Ok(())
    }

    fn introduced_in(command: &Command) -> u32 {
        if matches!(command, Command::SetToken { .. }) { 2 } else { 1 }
    }

    fn allows(
        database: &SqlReader,
        caller: AccessContext,
        access: Access<Command, String>,
    ) -> Result<bool> {
        Ok(match (access, caller.user()) {
            (Access::Command(Command::Purge), _) => caller.identity == "app",
            (Access::Query(_), None) => caller.identity == "app",
            (Access::Command(Command::SetToken { .. }), _) => caller.is_admin(),
            (Access::Command(_), Some(_)) => true,
            (Access::Query(owner), Some(user)) => {
                let sql = "SELECT count(*) FROM readers WHERE owner = ? AND reader = ?";
                owner == user || database.query_row(sql, params![owner, user], |row| row.get(0))?
            }
            _ => false,
        })
    }

    fn adds_data(command: &Command) -> bool {
        !matches!(command, Command::Revoke { .. } | Command::Purge | Command::SetToken { .. })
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
            Command::SetToken { tenant, sha256 } => {
                database.execute(SET_TOKEN, params![tenant, sha256])?
            }
        })
    }

    fn query(database: &SqlReader, context: &QueryContext, key: String) -> Result<Vec<String>> {
        let sql = match context.caller().identity {
            "app" if context.version < 2 => return Ok(Vec::new()),
            "app" => TENANT,
            _ => NOTES,
        };
        Ok(database.query(sql, params![key], |row| row.get(0))?)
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

async fn tenant_of(login: &HttpLogin<'_>, client: ClientOf<Service>) -> LoginResult {
    let Some(token) = login.bearer_token() else { return Ok(None) };
    let sha256 = |token: &str| HEXLOWER.encode(digest(&SHA256, token.as_bytes()).as_ref());
    let hash = sha256(token);
    let list = std::env::var("TENANT_TOKENS").unwrap_or_default();
    let mut pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    match pairs.rfind(|(_, listed)| !listed.is_empty() && sha256(listed) == hash) {
        Some((tenant, _)) => Ok(Some(tenant.to_owned())),
        None => Ok(client.query(&hash).await?.pop()),
    }
}

fn main() -> ExitCode {
    paxos_app::program::<Service>()
        .authenticate_with(tenant_of)
        // `allows` decides what each tenant may do there.
        .node(|node| node.generic_routes_for_users())
        .route(Method::GET, "/v1/notes/{owner}", async |caller, owner: web::Path<String>| {
            Ok(web::Json(caller.query(&owner.into_inner()).await?))
        })
        .lead(purge_expired_notes)
        .run()
}
