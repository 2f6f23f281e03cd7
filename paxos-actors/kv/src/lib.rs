//! A ready store of ordered keys for replicated services, on the LSM tree [fjall].
//!
//! A service implements [`KvService`], and runs as `OnDisk<KvStore<Service>>`.
//!
//! ```
//! use paxos_actors::Context;
//! use paxos_kv::{KvReader, KvService, KvTransaction, QueryContext, ServiceRefusal};
//!
//! struct Visits;
//!
//! impl KvService for Visits {
//!     const NAME: &'static str = "visits";
//!     type Command = String;
//!     type Reply = u64;
//!     type Query = String;
//!     type Answer = u64;
//!
//!     fn apply(
//!         keys: &mut KvTransaction,
//!         _: &mut Context,
//!         page: String,
//!     ) -> Result<u64, ServiceRefusal> {
//!         let visits = keys.get_as(&page)?.unwrap_or(0) + 1;
//!         keys.put_as(&page, &visits)?;
//!         Ok(visits)
//!     }
//!
//!     fn query(keys: &KvReader, _: &QueryContext, page: String) -> Result<u64, ServiceRefusal> {
//!         Ok(keys.get_as(&page)?.unwrap_or(0))
//!     }
//! }
//! ```
//!
//! The log of the cluster is the only journal. Changes stay in a sorted map until a thread writes
//! them, together with their position in the log, as one table of the tree.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod changes;
mod deleted_bytes;
mod export;
mod files;
mod interruption;
mod layers;
mod memory_tree;
mod pacing;
mod reader;
mod service;
mod store;
mod stored_keys;
mod system;
mod transaction;
mod tree;

#[doc(no_inline)]
pub use paxos_actors::database::{QueryContext, QueryLimits};
#[doc(no_inline)]
pub use paxos_actors::{OnDisk, Rollback, ServiceRefusal};

pub use self::export::KvView;
#[doc(hidden)]
pub use self::export::count_entries;
pub use self::reader::{KvPage, KvReader, PAGE_BYTES};
pub use self::service::KvService;
pub use self::store::{KvConfig, KvStore};
pub use self::transaction::{KEY_MAX, KvTransaction, VALUE_MAX};
