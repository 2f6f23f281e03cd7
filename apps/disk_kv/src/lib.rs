//! A replicated key-value store. [`Entries`] is the service.
//!
//! Release 0.2.0 kept the data in redb, with the type [`Store`]. The program runs [`EitherStore`],
//! which converts such data.
#![allow(missing_docs, reason = "the fields of commands need no words")]

mod entries;
mod legacy;
mod messages;
mod on_redb;

pub use self::entries::Entries;
pub use self::legacy::{EitherStore, EitherView};
pub use self::messages::{ENTRY_MAX, StoreCommand, StoreQuery, StoreReply};
pub use self::on_redb::{Store, StoreConfig};
