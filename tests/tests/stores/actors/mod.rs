//! Actors in memory and on both stores: in the test kit, in nodes, and across changes.

mod changes;
mod conversion;
mod gauges;
mod kit;
mod nodes;
mod pending;
mod pending_nodes;
pub mod seats;
