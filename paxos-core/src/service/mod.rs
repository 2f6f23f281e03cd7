//! The [`StateMachine`](state_machine::StateMachine) trait, which a replicated service implements,
//! and the code that applies the log to it.

pub mod access;
pub mod batch;
pub(crate) mod command_basis;
pub(crate) mod context;
mod default_methods;
pub(crate) mod drop_history;
pub mod event_buffer;
mod event_index;
pub mod events;
mod key_table;
pub(crate) mod key_use;
mod large_events;
pub mod limits;
pub(crate) mod read_memo;
pub mod rejection;
pub mod replica;
pub mod sessions;
pub mod snapshot_schedule;
pub mod state_machine;
pub(crate) mod state_stream;
pub mod values;
