//! `child`: the intermediate process between `lock run` and its command.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;
use paxos_app::exit::{Exit, Fault};
use rustix::process::{Pid, getppid};

use crate::commands::control_group::join;
use crate::commands::program::{self, NOT_EXECUTABLE};
use crate::commands::system::die_with_parent;

/// Replace this process with the command, and have the system kill it when `lock run` dies
#[derive(Args, Debug)]
pub struct Child {
    /// Process id of `lock run`
    #[arg(long)]
    parent: i32,

    /// Folder of the control group for the command
    #[arg(long)]
    control_group: Option<PathBuf>,

    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<std::ffi::OsString>,
}

impl Child {
    /// Replaces this process with the command. Returns only if that fails.
    ///
    /// # Errors
    /// If the parent process has already ended, or this process cannot join the control group.
    pub fn run(&self) -> anyhow::Result<u8> {
        die_with_parent()?;
        // If the parent died before the death signal was set, this process has a new parent.
        if getppid() != Pid::from_raw(self.parent) {
            return Err(Fault::new(Exit::LockLost, "lock run has ended").into());
        }
        if let Some(folder) = &self.control_group {
            join(folder)?;
        }
        let Some((name, arguments)) = self.command.split_first() else {
            return Ok(NOT_EXECUTABLE);
        };
        let error = Command::new(name).args(arguments).exec();
        Ok(program::report(name, &error))
    }
}
