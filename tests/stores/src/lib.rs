//! The service `counter` on each kind of database, other services on the stores, and checks of the
//! store on SQLite. No product depends on this crate.

pub mod agenda;
pub mod ballast;
pub mod bare_store;
pub mod disk_counters;
pub mod failures;
pub mod map;
pub mod memory_counters;
pub mod odd_sql;
pub mod ready_counters;
mod reminders;
pub mod sql_replicas;

use serde::{Deserialize, Serialize};

/// The commands of version 1 of `counter`, which the services of this crate implement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Adds to a counter.
    Incr {
        /// The counter.
        name: String,
        /// The amount to add.
        by: u64,
    },
    /// Sets a counter.
    Set {
        /// The counter.
        name: String,
        /// The new value.
        value: u64,
        /// If given, the command applies only while the counter has this value.
        if_value: Option<u64>,
    },
}
