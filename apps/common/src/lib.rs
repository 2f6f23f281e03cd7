//! A whole program for a replicated service. [`main`] gives it all operator HTTP and a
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
//! # Contents
//!
//! The modules have the parts of such programs: options, output formats, exit codes, and the
//! commands that operate a cluster. Those that only demos and load tests need are hidden.
//!
//! Each folder of the source uses only those above it in this table.
//!
//! | folder | module | contents |
//! |---|---|---|
//! | `cli/` | [`app`] | entry point: command line in, exit code out |
//! | | [`options`], [`policy`] | options that select a cluster, a certificate, a read guarantee and a policy |
//! | | [`output`], [`timestamp`] | results on stdout |
//! | | [`logging`], [`stderr`], [`outage`] | logs and messages on stderr |
//! | | [`escape`] | text that cannot control a terminal |
//! | | [`exit`] | exit codes, and the mapping from errors to them |
//! | | [`signals`] | shutdown by a signal or by the end of stdin |
//! | `local_cluster/` | hidden | a cluster of child processes |
//! | `subcommands/` | [`commands`] | the commands of every app as one group: [`init`], [`serve`], [`status`], [`doctor`], [`members`], [`certs`], [`leader`], [`lease`], [`keys`], [`snapshot`], [`backup`], [`log`], [`migrate`] |
//! | | [`drops`] | the commands at which replicas have failed |
//! | | [`versions`] | the text of `--version` |
//! | | [`dash`] | a live picture of a cluster in the terminal |
//! | `demo/` | hidden | the steps that all demos share, and a demo that its user controls |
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
