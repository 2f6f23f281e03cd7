//! A user's program for tests with real processes: a faulty job queue with the operator commands.
//! With `--corrected`, it is the next program of that user.

mod queue;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use paxos_actors::Preset;
use paxos_actors::http::Routes;
use paxos_app::commands::ClusterCommand;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use paxos_app::{app, logging};
use serde_json::json;

use crate::queue::{Command, CorrectedQueue, Queue};

/// A job queue with the mistakes of a new user
#[derive(Parser)]
#[command(name = "job-queue")]
struct CommandLine {
    /// Run the corrected program
    #[arg(long)]
    corrected: bool,

    #[command(flatten)]
    output: Output,

    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Run a command, and print its reply
    Run {
        /// The command as JSON
        #[arg(value_parser = |text: &str| serde_json::from_str::<Command>(text))]
        command: Command,

        #[command(flatten)]
        common: Common,
    },
    #[command(flatten)]
    Cluster(Box<ClusterCommand>),
}

fn main() -> ExitCode {
    app::run(|CommandLine { corrected, output, action }| match action {
        Action::Run { command, common } => common.with_client(async |client| {
            let reply = client.execute_as::<Queue>(&command).await?;
            output.result(reply, &json!({ "reply": reply }))?;
            Ok(Exit::Done)
        }),
        Action::Cluster(command) => {
            logging::start(&output, command.log_level());
            let run = if corrected {
                ClusterCommand::run::<CorrectedQueue, CommandLine>
            } else {
                ClusterCommand::run::<Queue, CommandLine>
            };
            run(&command, Preset::default(), Routes::NONE, &output)
        }
    })
}
