//! A replicated counter service: named numbers that clients increment. Each increment counts
//! exactly once. The state machine uses no network, disk or clock.
//!
//! | module | contents |
//! |---|---|
//! | [`machine`] | the state machine: commands, queries and replies |
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod compat;
mod load_test;
pub mod machine;
mod short_counters;

pub use machine::{Answer, Command, CounterCommand, CounterError, CounterService, Counters, Query};
pub use short_counters::ShortCounters;

#[doc(hidden)]
pub use crate::compat::*;
