//! Notes of several tenants on SQLite, with tokens, access rules, HTTP paths and a leader task.
//! The database has only the hash of each token, so a log or a backup reveals none.
//! `TENANT_TOKENS` can name further tokens, as in `ada=TOKEN,bob=TOKEN`.

use std::process::ExitCode;
use std::time::Duration;

use data_encoding::HEXLOWER;
use paxos_app::http::{HttpLogin, LoginResult};
use paxos_app::{AccessContext, ClientOf, OnDisk, ServiceRefusal, actor};
use paxos_sqlite::{SqlReader, SqlStore, SqlTransaction, params};
use ring::digest::{SHA256, digest};

pub(crate) type Tenants = OnDisk<SqlStore<Notes>>;
type Result<T> = std::result::Result<T, ServiceRefusal>;

const SCHEMA: &str = "
    CREATE TABLE notes (id INTEGER PRIMARY KEY, owner TEXT, text TEXT, expires INTEGER);
    CREATE INDEX notes_by_owner ON notes (owner);
    CREATE INDEX notes_by_expiry ON notes (expires);
    CREATE TABLE readers (owner TEXT, reader TEXT, PRIMARY KEY (owner, reader))";
const TOKENS: &str = "CREATE TABLE tokens (tenant TEXT PRIMARY KEY, sha256 TEXT UNIQUE)";

pub(crate) struct Notes;

// Each command returns the number of changed rows.
#[actor(name = "tenants", version = 2, store = SqlStore, reply = u64, allow = is_tenant(caller))]
impl Notes {
    #[hook]
    fn migrate(database: &SqlTransaction, to: u32) -> Result<()> {
        database.execute(if to == 1 { SCHEMA } else { TOKENS }, params![])?;
        Ok(())
    }

    /// Adds a note of the caller.
    #[command(http = "POST /notes")]
    fn write(
        database: &SqlTransaction,
        caller: &AccessContext,
        text: String,
        keep_seconds: Option<u32>,
    ) -> Result<u64> {
        check_length(&text)?;
        let sql = "INSERT INTO notes (owner, text, expires) VALUES (?, ?, unixepoch() + ?)";
        Ok(database.execute(sql, params![caller.user(), text, keep_seconds])?)
    }

    /// Returns the newest 100 notes of a tenant.
    #[query(http = "GET /notes/{owner}", allow = may_read(reader, caller, owner)?)]
    fn notes(database: &SqlReader, owner: String) -> Result<Vec<String>> {
        let sql = "SELECT text FROM notes WHERE owner = ? ORDER BY id DESC LIMIT 100";
        Ok(database.query(sql, params![owner], |row| row.get(0))?)
    }

    /// Lets another tenant read the notes of the caller.
    #[command(http = "PUT /readers/{reader}")]
    fn share(
        database: &SqlTransaction,
        caller: &AccessContext,
        #[name("reader")] tenant: String,
    ) -> Result<u64> {
        check_length(&tenant)?;
        let sql = "INSERT OR IGNORE INTO readers VALUES (?, ?)";
        Ok(database.execute(sql, params![caller.user(), tenant])?)
    }

    /// Ends the right of another tenant to read the notes of the caller.
    #[command(http = "DELETE /readers/{reader}", adds_data = false)]
    fn revoke(
        database: &SqlTransaction,
        caller: &AccessContext,
        #[name("reader")] tenant: String,
    ) -> Result<u64> {
        let sql = "DELETE FROM readers WHERE owner = ? AND reader = ?";
        Ok(database.execute(sql, params![caller.user(), tenant])?)
    }

    /// Deletes up to 1,000 expired notes.
    #[command(allow = caller.identity == "app", adds_data = false, unit_variant)]
    fn purge(database: &SqlTransaction) -> Result<u64> {
        let sql = "DELETE FROM notes
                   WHERE id IN (SELECT id FROM notes WHERE expires <= unixepoch() LIMIT 1000)";
        Ok(database.execute(sql, params![])?)
    }

    /// Stores the hash of a tenant's token. Without a hash, it revokes the token.
    #[command(since = 2, allow = caller.is_admin(), adds_data = false)]
    fn set_token(database: &SqlTransaction, tenant: String, sha256: Option<String>) -> Result<u64> {
        let sql = "INSERT INTO tokens VALUES (?, ?)
                   ON CONFLICT (tenant) DO UPDATE SET sha256 = excluded.sha256";
        Ok(database.execute(sql, params![tenant, sha256])?)
    }

    /// Returns the tenant whose token has this hash.
    #[query(since = 2, allow = caller.identity == "app")]
    fn tenant(database: &SqlReader, sha256: String) -> Result<Option<String>> {
        let sql = "SELECT tenant FROM tokens WHERE sha256 = ?";
        Ok(database.query(sql, params![sha256], |row| row.get(0))?.pop())
    }
}

fn check_length(text: &str) -> Result<()> {
    if text.len() > 2000 {
        return Err(ServiceRefusal::new("a text has at most 2,000 bytes"));
    }
    Ok(())
}

fn is_tenant(caller: &AccessContext) -> bool {
    caller.user().is_some()
}

fn may_read(database: &SqlReader, caller: &AccessContext, owner: &str) -> Result<bool> {
    let Some(user) = caller.user() else { return Ok(false) };
    let sql = "SELECT count(*) FROM readers WHERE owner = ? AND reader = ?";
    Ok(owner == user || database.query_row(sql, params![owner, user], |row| row.get(0))?)
}

async fn purge_expired_notes(client: ClientOf<Tenants>, _fence: u64) {
    loop {
        if let Err(error) = client.send(calls::Purge).await {
            eprintln!("cannot purge expired notes: {error}");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn tenant_of(login: &HttpLogin<'_>, client: ClientOf<Tenants>) -> LoginResult {
    let Some(token) = login.bearer_token() else { return Ok(None) };
    let sha256 = |token: &str| HEXLOWER.encode(digest(&SHA256, token.as_bytes()).as_ref());
    let hash = sha256(token);
    let list = std::env::var("TENANT_TOKENS").unwrap_or_default();
    let mut pairs = list.split(',').filter_map(|pair| pair.split_once('='));
    match pairs.rfind(|(_, listed)| !listed.is_empty() && sha256(listed) == hash) {
        Some((tenant, _)) => Ok(Some(tenant.to_owned())),
        None => Ok(client.send(calls::Tenant { sha256: hash }).await?),
    }
}

fn main() -> ExitCode {
    paxos_app::program::<Tenants>().authenticate_with(tenant_of).lead(purge_expired_notes).run()
}
