//! Runs a command and all its descendants as one job, which ends even if its supervisor is killed.
//!
//! The *supervisor* is the process that starts a [`GuardedJob`]. It extends the time to live (ttl)
//! of the job as long as the job may run. If the supervisor dies, a guard process ends the job
//! within that time.
//!
//! The supervisor starts its own program again, so that program needs two further subcommands:
//! `guard` runs a [`GuardProcess`], and `child` a [`Child`]. The supervisor also adopts and reaps
//! orphans, so it runs only one job at a time.
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod child;
mod control_group;
mod guard_process;
mod job;
mod process_info;
mod process_tree;
mod processes;
pub mod program;
mod system;
pub mod terminal;

pub use crate::child::Child;
pub use crate::control_group::ControlGroup;
pub use crate::guard_process::{CLOCK_CHECK_INTERVAL, GuardProcess};
pub use crate::job::{GuardedJob, JobChange, JobSpec};
pub use crate::process_info::ProcessInfo;
pub use crate::process_tree::{ProcessTree, REACTION_TIME};
pub use crate::processes::{in_group, own_group};
pub use crate::system::{further_signals, process, uptime};
