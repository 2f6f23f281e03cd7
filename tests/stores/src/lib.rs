//! The service `counter` on each kind of database. No product depends on this crate.

pub mod disk_counters;
pub mod ready_counters;
