//! The formats of release 24bdc03, and their conversion. A running node uses none of this.
//!
//! The old layouts use today's types where the encoding is the same. Those encodings are frozen.

mod error;
mod exchange;
mod identity;
mod membership;
mod migration;
mod records;
mod service;
mod snapshot;

pub use error::MigrationError;
pub use migration::{Migration, MigrationReport};
pub(crate) use snapshot::current_state;
