//! `man-pages`: writes a manual page for the program and for each of its commands.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};

use crate::cli::exit::Exit;

/// The arguments of `man-pages`.
#[derive(Args, Debug)]
pub(crate) struct ManPagesCommand {
    /// The folder for the pages; it is created if necessary
    #[arg(value_name = "DIR")]
    dir: PathBuf,
}

impl ManPagesCommand {
    /// Writes the pages of this command line.
    pub(crate) fn run(&self, line: Command) -> anyhow::Result<Exit> {
        fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(line, &self.dir))
            .with_context(|| format!("cannot write to {}", self.dir.display()))?;
        Ok(Exit::Done)
    }
}
