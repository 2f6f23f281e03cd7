//! `migrate`: converts a data directory of release 24bdc03.

use std::env;

use clap::Args;
use paxos_actors::config::StartError;
use paxos_actors::internal::OpenError;
use paxos_actors::node::Migration;
use paxos_core::{NodeId, StateMachine};

use crate::cli::exit::{Exit, Fault};
use crate::cli::node_options::NodeOptions;
use crate::cli::output::Output;

/// The arguments of `migrate`.
#[derive(Args, Debug)]
pub struct MigrateCommand {
    #[command(flatten)]
    node: NodeOptions,

    /// Treat logged commands that this program cannot decode as rejected
    ///
    /// Use this only if clients of another service have called the cluster.
    #[arg(long)]
    allow_foreign_commands: bool,
}

impl MigrateCommand {
    /// Converts the data of a node of the service `S`.
    ///
    /// # Errors
    /// See [`paxos_actors::node::MigrationError`].
    pub fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let migration = Migration::new(self.node.cluster_path(), NodeId(self.node.node))
            .data_dir(self.node.data_dir(&self.node.config()?))
            .allow_foreign_commands(self.allow_foreign_commands);
        let report = migration.run::<S>().map_err(|error| {
            let text = format!("{error}\nThe migration has removed no data, and can be repeated.");
            Fault::new(Exit::of_code(error.exit_code()), text)
        })?;
        let data = report.data.display();
        let text = match &report.kept {
            Some(kept) => format!("{data} is migrated; its old files are in {}", kept.display()),
            None => format!("{data} needs no migration"),
        };
        output.result(text, &report)?;
        Ok(Exit::Done)
    }
}

/// Adds the exact command line to the error of a node that needs a migration.
pub(crate) fn with_command(error: StartError, node: &NodeOptions) -> anyhow::Error {
    if !matches!(error, StartError::Open(OpenError::NeedsMigration { .. })) {
        return error.into();
    }
    let program = env::args_os().next().unwrap_or_default();
    let text = format!("{error}. For this node:\n  {} migrate {}", program.display(), node.words());
    Fault::new(Exit::Configuration, text).into()
}
