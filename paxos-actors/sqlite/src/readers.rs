//! The connections that answer queries beside the commands. They see only commits.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use paxos_actors::ServiceRefusal;
use paxos_actors::database::QueryContext;

use crate::connection::GuardedConnection;
use crate::cursors::Cursors;
use crate::errors::failed;
use crate::ffi;
use crate::guard::{CallGuard, CallLimit};
use crate::position::CommitPosition;
use crate::query_budget::QueryBudget;
use crate::random::RandomSource;
use crate::sql::SqlReader;

/// The cache of each connection.
const CACHE_KIB: i32 = 8 << 10;

pub(crate) struct Readers {
    pub(crate) file: PathBuf,
    pub(crate) cursors: Cursors,
    temporary_bytes: u64,
    crowded_commits: Arc<AtomicU64>,
    /// Each with the schema for which it has compiled its statements.
    idle: Mutex<Vec<(GuardedConnection, i64)>>,
}

impl Readers {
    pub(crate) fn new(
        file: PathBuf,
        temporary_bytes: u64,
        crowded_commits: Arc<AtomicU64>,
    ) -> Self {
        let cursors = Cursors::new(temporary_bytes, file.with_file_name(""));
        Readers { file, cursors, temporary_bytes, crowded_commits, idle: Mutex::default() }
    }

    /// The guard of a query.
    pub(crate) fn guard(&self, context: &QueryContext) -> CallGuard {
        let commits = self.crowded_commits.clone();
        let limit =
            CallLimit::Time(QueryBudget::new(context.clone(), self.temporary_bytes, commits));
        CallGuard { limit, random: RandomSource::System, ..CallGuard::default() }
    }

    /// Runs a query on the last commit.
    pub(crate) fn answer<T>(
        &self,
        context: &mut QueryContext,
        query: impl FnOnce(&SqlReader<'_>, &QueryContext) -> Result<T, ServiceRefusal>,
    ) -> io::Result<T> {
        let idle = self.idle.lock().pop();
        let (connection, schema) =
            idle.map_or_else(|| self.open().map(|connection| (connection, 0)), Ok)?;
        connection.run_own("BEGIN -- paxos_store").map_err(failed)?;
        let position = CommitPosition::read(&connection.raw).map_err(failed)?;
        if position.version == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if position.schema_changes != schema {
            connection.forget_statements();
        }
        context.next = context.next.max(position.next);
        context.version = position.version;
        let guard = CallGuard { version: position.version, ..self.guard(context) };
        let reader = SqlReader::new(&connection).with_cursors(&self.cursors, context);
        let (result, mut outcome) = connection.call(guard, || query(&reader, context));
        let result = outcome.verdict(result)?;
        if !connection.raw.is_autocommit() {
            connection.run_own("ROLLBACK -- paxos_store").map_err(failed)?;
        }
        self.idle.lock().push((connection, position.schema_changes));
        Ok(result?)
    }

    fn open(&self) -> io::Result<GuardedConnection> {
        let connection = GuardedConnection::open(&self.file)?;
        ffi::meter_full_text(&connection.raw).map_err(failed)?;
        let settings = format!("PRAGMA query_only = ON; PRAGMA cache_size = -{CACHE_KIB}");
        connection.raw.execute_batch(&settings).map_err(failed)?;
        Ok(connection)
    }
}
