//! A whole program for a replicated service. [`main`] gives it all operator commands, HTTP and a
//! local cluster for development; [`Program`] adds options and subcommands.
//!
//! ```no_run
//! # use paxos_app::{Context, StateMachine};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct MyService;
//! # impl StateMachine for MyService {
//! #     const NAME: &'static str = "my-service";
//! #     const ENCODING: paxos_actors::Encoding = paxos_actors::Encoding::SelfDescribing;
//! #     type Command = ();
//! #     type Reply = ();
//! #     type Query = ();
//! #     type Answer = ();
//! #     fn apply(&mut self, _: &mut Context<'_>, (): ()) {}
//! #     fn query(&self, (): ()) {}
//! # }
//! fn main() -> std::process::ExitCode {
//!     paxos_app::main::<MyService>()
//! }
//! ```
//!
//! `MyService` is your [`StateMachine`]. `cargo run -- dev` then starts three nodes, and
//! `cargo run -- --help` lists the other commands.
//!
//! | to | use |
//! |---|---|
//! | get the whole program | [`main`] |
//! | add routes, tasks or subcommands | [`program()`] and [`Program`] |
//! | call the cluster from a subcommand | [`options`] and [`block_on`] |
//! | print its result as text or JSON | [`output`] |
//! | end with an exit code | [`exit`] |
//!
//! Each folder of the source uses only those above it in this table.
//!
//! | folder | contents |
//! |---|---|
//! | `cli/` | options, output, logs, exit codes and signals |
//! | `local_cluster/` | a cluster of child processes |
//! | `subcommands/` | the commands of every program |
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;
#[doc(hidden)]
pub mod internal;
mod local_cluster;
mod program;
mod subcommands;

#[doc(no_inline)]
pub use paxos_actors::{Context, Encoding, StateMachine};

pub use crate::cli::app::block_on;
pub use crate::program::{Program, main, program};

/// Exit codes, errors that have one, and the signals that end a program.
pub mod exit {
    pub use crate::cli::exit::{Exit, Fault};
    pub use crate::cli::signals::Signals;
}

/// The options with which a subcommand reaches a cluster.
pub mod options {
    pub use crate::cli::options::{Common, parse_seconds};
    pub use crate::cli::read_option::ReadOption;
}

/// Results on stdout, as text or JSON.
pub mod output {
    pub use crate::cli::escape::is_unsafe;
    pub use crate::cli::output::{Output, OutputFormat};
}
