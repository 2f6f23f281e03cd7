//! The service `counter` on each kind of database, and checks of the store on SQLite. No product
//! depends on this crate.

pub mod ballast;
pub mod bare_store;
pub mod disk_counters;
pub mod failures;
pub mod map;
pub mod memory_counters;
pub mod odd_sql;
pub mod ready_counters;
pub mod sql_replicas;
