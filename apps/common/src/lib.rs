//! A whole program for a replicated service. [`main`] gives it all operator commands, HTTP and a
//! local cluster for development; [`Program`] adds options and subcommands.
//!
//! ```no_run
//! # use paxos_actors::{Context, StateMachine};
//! # #[derive(Default, serde::Serialize, serde::Deserialize)]
//! # struct MyService;
//! # impl StateMachine for MyService {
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
//! `MyService` is your [`StateMachine`](paxos_core::StateMachine). `cargo run -- dev` then starts
//! three nodes, and `cargo run -- --help` lists the other commands.
//!
//! | to | use |
//! |---|---|
//! | get the whole program | [`main`] |
//! | add routes, tasks or subcommands | [`program()`] and [`Program`] |
//! | call the cluster from a subcommand | [`options`] |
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
//! | `demo/` | the steps that all demos share, and a demo that its user controls |
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod demo;
#[doc(hidden)]
pub mod internal;
mod local_cluster;
mod program;
mod subcommands;

pub use crate::program::{Program, main, program};

/// Exit codes, and errors that have one.
pub mod exit {
    pub use crate::cli::exit::{Exit, Fault};
}

/// The options with which a subcommand reaches a cluster.
pub mod options {
    pub use crate::cli::options::{Common, ReadOption};
}

/// Results on stdout, as text or JSON.
pub mod output {
    pub use crate::cli::output::{Output, OutputFormat};
}
