//! The [`StateMachine`](state_machine::StateMachine) trait, which a replicated service implements,
//! and the code that applies the log to it.

pub(crate) mod access;
pub(crate) mod actor_message;
pub(crate) mod actor_table;
pub mod batch;
pub(crate) mod command_basis;
pub(crate) mod context;
mod default_methods;
pub(crate) mod drop_history;
pub(crate) mod event_buffer;
mod event_index;
pub(crate) mod events;
mod key_table;
pub(crate) mod key_use;
mod large_events;
pub(crate) mod limits;
pub(crate) mod outbox;
pub(crate) mod pending;
pub(crate) mod read_memo;
pub(crate) mod rejection;
pub(crate) mod replica;
pub(crate) mod scheduled;
pub(crate) mod sessions;
pub(crate) mod snapshot_schedule;
pub(crate) mod state_machine;
pub(crate) mod state_stream;
pub(crate) mod topic;
pub(crate) mod values;
