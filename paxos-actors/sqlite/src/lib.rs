//! A ready store on SQLite for replicated services. SQLite is bundled.
//!
//! An actor with `store = SqlStore` runs as `OnDisk<SqlStore<Actor>>`. The macro implements
//! [`SqlService`] for it.
//!
//! ```
//! use paxos_actors::actor;
//! use paxos_sqlite::{ServiceRefusal, SqlReader, SqlStore, SqlTransaction, params};
//!
//! struct Guests;
//!
//! #[actor(name = "guests", store = SqlStore)]
//! impl Guests {
//!     #[hook]
//!     fn migrate(database: &SqlTransaction, _to: u32) -> Result<(), ServiceRefusal> {
//!         database.execute("CREATE TABLE guests (name TEXT UNIQUE)", params![])?;
//!         Ok(())
//!     }
//!
//!     #[command]
//!     fn add(database: &SqlTransaction, name: String) -> Result<(), ServiceRefusal> {
//!         database.execute("INSERT INTO guests VALUES (?)", params![name])?;
//!         Ok(())
//!     }
//!
//!     #[query]
//!     fn count(database: &SqlReader) -> Result<u32, ServiceRefusal> {
//!         Ok(database.query_row("SELECT count(*) FROM guests", params![], |row| row.get(0))?)
//!     }
//! }
//! # fn main() {}
//! ```
//!
//! `docs/reference/sql.md` in the repository lists the SQL that the store replaces or refuses, and
//! its limits.
//!
//! # Disk space
//!
//! The files shrink within about 10 s after 1 MiB has become free, unless an export or a long query
//! runs. The write-ahead log can keep up to 64 MiB, and grows without a limit while an export runs.
//! An import also needs twice the size of the largest index.
//!
//! If a command finds no room on the disk, it runs again in memory; on small hosts, lower
//! [`SqlService::steps_max`] for that. If a commit finds none, the node keeps the changes in
//! memory, and repeats the commit every few seconds. Until it fits, the node adds no data, makes no
//! exports, and answers queries on the thread of commands.
//!
//! A migration that fills the disk runs again in memory, if the database has at most 8 times the
//! size of its cache. With a larger one, the node tries again after 1 s to 60 s, until you add
//! space. Meanwhile it votes, but counts as blocked.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod authorizer;
mod budget;
mod catalog;
mod checkpoints;
mod connection;
mod costs;
mod cursors;
mod errors;
mod export;
#[allow(unsafe_code, reason = "rusqlite does not wrap these functions of SQLite")]
mod ffi;
mod file_labels;
mod functions;
mod guard;
mod legacy;
mod loader;
mod logged_commit;
mod math;
mod page;
mod plain;
mod position;
mod query_budget;
mod random;
mod readers;
mod rows;
mod schema;
mod schema_rules;
mod script;
mod service;
mod sql;
mod store;
mod tokens;
mod triggers;
mod unused_space;
mod values;
mod writer;

#[doc(no_inline)]
pub use paxos_actors::database::{QueryContext, QueryLimits};
#[doc(no_inline)]
pub use paxos_actors::{OnDisk, Rollback, ServiceRefusal};
#[doc(no_inline)]
pub use rusqlite::{self, Row, ToSql, named_params, params};

pub use self::budget::VALUE_MAX;
pub use self::export::SqlView;
pub use self::ffi::initialize;
pub use self::page::{PAGE_BYTES, PageToken, SqlPage};
#[doc(hidden)]
pub use self::rows::recode_rows;
pub use self::service::SqlService;
pub use self::sql::{SqlReader, SqlTransaction};
pub use self::store::{SqlConfig, SqlStore};

/// Items that only the crates of this workspace need. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::catalog::{FUNCTIONS, FunctionClass, MODULES, PRAGMAS};
    pub use crate::tokens::{StatementSpan, statements};
}

const _: () = assert!(
    option_env!("LIBSQLITE3_FLAGS").is_none(),
    "unset LIBSQLITE3_FLAGS: with other options of SQLite, nodes could get different results"
);
