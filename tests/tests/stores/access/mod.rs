//! The rule for access, at every door of real nodes and with each kind of store.

mod club;
mod doors;
mod loopback;
pub mod nodes;
mod replays;
mod rights;
