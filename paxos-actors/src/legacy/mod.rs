//! Old data. `floor.rs` raises the formats 8 to 10 at a start, and `old_keys.rs` reads cluster
//! files of release 24bdc03. The other files migrate the data of that release, which has format 2.
//!
//! The old layouts use today's types where the encoding is the same. Those encodings are frozen.

mod error;
mod exchange;
mod floor;
mod identity;
mod membership;
mod migration;
pub(crate) mod old_keys;
mod records;
mod service;
mod snapshot;

pub use error::MigrationError;
pub(crate) use floor::{may_have_outdated_database, raise_to_oldest_peer};
pub use migration::{Migration, MigrationReport};
pub(crate) use snapshot::current_state;
