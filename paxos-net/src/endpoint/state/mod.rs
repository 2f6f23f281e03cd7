//! The state that all tasks of an endpoint share.

pub mod counts;
pub(super) mod node_addresses;
pub mod service;
