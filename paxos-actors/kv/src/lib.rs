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
//!
//! # Disk space
//!
//! The store frees the space of deleted or much shorter values by rewriting all remaining data,
//! which needs room for that data. It notices deletions within 10 s, and acts from 1 MiB on. A
//! rewrite costs the same however little it frees, so the store first waits 5 s for each GB that it
//! has, divided by the deleted share: 50 s for a tenth of 1 GB. A store above 1 GiB also waits for
//! a minute without heavy writes. A node that is short of space does not wait.
//!
//! A shutdown cancels a running compaction. fjall may then log `Compaction failed` with
//! `Interrupted`. No data is lost.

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
