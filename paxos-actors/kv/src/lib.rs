//! A ready store of ordered keys for replicated services, on the LSM tree [fjall].
//!
//! An actor with `store = KvStore` runs as `OnDisk<KvStore<Actor>>`. The macro implements
//! [`KvService`] for it.
//!
//! ```
//! use paxos_actors::actor;
//! use paxos_kv::{KvReader, KvStore, KvTransaction, ServiceRefusal};
//!
//! struct Visits;
//!
//! #[actor(name = "visits", store = KvStore)]
//! impl Visits {
//!     #[command]
//!     fn visit(keys: &mut KvTransaction, page: String) -> Result<u64, ServiceRefusal> {
//!         let visits = keys.get_as(&page)?.unwrap_or(0) + 1;
//!         keys.put_as(&page, &visits)?;
//!         Ok(visits)
//!     }
//!
//!     #[query]
//!     fn count(keys: &KvReader, page: String) -> Result<u64, ServiceRefusal> {
//!         Ok(keys.get_as(&page)?.unwrap_or(0))
//!     }
//! }
//! # fn main() {}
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
