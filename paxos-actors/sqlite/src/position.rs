//! The store's own tables: what each commit records besides the data.

use std::io;

use paxos_actors::service::Slot;
use rusqlite::{Connection, Result, params};

/// They come first in the file, so that they have the same pages on all nodes.
const TABLES: &str = "BEGIN;
    CREATE TABLE paxos_store (next, version, engine, schema_changes);
    CREATE TABLE paxos_store_mark (mark);
    INSERT INTO paxos_store VALUES (0, 0, 0, 0);
    INSERT INTO paxos_store_mark VALUES (NULL);
    COMMIT";

#[derive(Clone, Copy)]
pub(crate) struct CommitPosition {
    /// The data has at least all slots below this one.
    pub(crate) next: Slot,
    /// The last migration that has run; 0 before the first.
    pub(crate) version: u32,
    /// The version of SQLite that runs the commands of this cluster; 0 before the first.
    pub(crate) engine: i32,
    /// It changes with the schema.
    pub(crate) schema_changes: i64,
}

impl CommitPosition {
    /// The first read of a transaction decides which commit it sees.
    pub(crate) fn read(connection: &Connection) -> Result<Self> {
        connection.prepare_cached("SELECT * FROM paxos_store")?.query_row([], |row| {
            let (next, version, engine, schema_changes): (i64, _, _, _) = row.try_into()?;
            Ok(CommitPosition { next: Slot(next as u64), version, engine, schema_changes })
        })
    }

    pub(crate) fn write(&self, connection: &Connection, applied_position: &[u8]) -> Result<()> {
        let update =
            "UPDATE paxos_store SET (next, version, engine, schema_changes) = (?, ?, ?, ?)";
        let values = params![self.next.0 as i64, self.version, self.engine, self.schema_changes];
        connection.prepare_cached(update)?.execute(values)?;
        connection
            .prepare_cached("UPDATE paxos_store_mark SET mark = ?")?
            .execute([applied_position])
            .map(drop)
    }

    /// Another SQLite could count other steps, choose other plans and word its errors differently.
    pub(crate) fn check_engine(&self) -> io::Result<()> {
        let runs = self.engine;
        let own = rusqlite::version_number();
        if runs == 0 || runs == own {
            Ok(())
        } else {
            Err(io::Error::other(format!(
                "this cluster runs its commands with SQLite {runs}, and this program has {own}: \
                 start the earlier program, or restore a backup with this one"
            )))
        }
    }
}

/// Also creates the tables in a new database.
pub(crate) fn read_applied_position(connection: &Connection) -> Result<Option<Vec<u8>>> {
    if !connection.prepare("SELECT 1 FROM sqlite_master")?.exists([])? {
        connection.execute_batch(TABLES)?;
    }
    connection.query_row("SELECT mark FROM paxos_store_mark", [], |row| row.get(0))
}
