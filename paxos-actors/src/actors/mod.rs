//! The actors of a node. They know each other only through the router; `graph` connects them.

pub(crate) mod apply;
mod backup_calls;
mod deadline;
pub mod gateway;
mod guard;
mod heartbeat_log;
pub(crate) mod ingress;
pub(crate) mod log;
pub(crate) mod role;
pub(crate) mod snapshot_store;
pub(crate) mod state;
pub(crate) mod upkeep;
