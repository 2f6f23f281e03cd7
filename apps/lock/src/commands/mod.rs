//! The commands, one per file.

pub mod acquire;
pub mod acquire_options;
pub mod child;
pub mod compat;
pub mod control_group;
pub mod demo;
pub mod demo_clients;
pub mod fence;
pub mod list;
pub mod once;
mod period_options;
pub mod process_group;
mod process_info;
pub mod processes;
pub mod program;
pub mod queue;
pub mod run;
pub mod session;
pub mod shared;
pub mod show;
pub mod supervision;
mod system;
pub mod terminal;
mod waiting;
pub mod watch;
