//! The commands, one per file.

pub mod acquire;
pub mod acquire_options;
pub mod demo;
pub mod demo_clients;
pub mod fence;
mod job_credential;
pub mod job_signals;
pub mod list;
pub mod once;
pub mod output_flag;
mod period_options;
pub mod queue;
pub mod run;
pub mod session;
pub mod shared;
pub mod show;
pub mod supervision;
mod waiting;
pub mod watch;
