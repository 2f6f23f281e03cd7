//! The rule for access, at every door of real nodes and with each kind of store.

mod club;
mod doors;
mod loopback;
mod nodes;
mod replays;
mod rights;
