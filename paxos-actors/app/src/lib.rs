//! A whole program for a replicated service. [`main`] gives it all operator commands, HTTP and a
//! local cluster for development; [`Program`] adds options and subcommands.
//!
//! ```no_run
//! use paxos_app::{actor, data};
//!
//! #[data]
//! #[derive(Default)]
//! struct Visits(u64);
//!
//! #[actor(name = "visits")]
//! impl Visits {
//!     /// Counts a visit, and returns its number.
//!     #[command]
//!     fn visit(&mut self) -> u64 {
//!         self.0 += 1;
//!         self.0
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     paxos_app::main::<Visits>()
//! }
//! ```
//!
//! `cargo run -- dev` then starts three nodes, and
//! `cargo run -- --help` lists the other commands.
//!
//! | to | use |
//! |---|---|
//! | write a service | [`actor`], [`data`], [`Context`] and [`Topic`] |
//! | act later, or outside of the cluster | [`Context::send_after`], [`Outbox`] and [`Program::deliver`] |
//! | call it from Rust | [`ClientOf`] and [`client`] |
//! | get the whole program | [`main`] |
//! | add routes, tasks or subcommands | [`program()`] and [`Program`] |
//! | call the cluster from a subcommand | [`options`] and [`block_on`] |
//! | print its result as text or JSON | [`output`] |
//! | end with an exit code | [`exit`] |
//!
//! No library sets an allocator. The example apps use mimalloc, because the allocator of glibc is
//! slow when one thread frees what another one has allocated. With the crate `paxos-allocator`,
//! large commands also gain from `keep_freed_memory()` at the start of `main`, which costs memory.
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

#[doc(hidden)]
pub use paxos_actors::macro_support;
#[doc(no_inline)]
pub use paxos_actors::{
    AccessContext, ActorProxy, ClientOf, Context, DeliveryResult, Encoding, Node, NodeOf, OnDisk,
    Outbox, PeerConfig, Rollback, Scheduled, ServiceRefusal, StateMachine, Time, Topic,
    Undeliverable, client, http, service,
};
#[doc = include_str!("actor.md")]
#[doc(inline)]
pub use paxos_macros::actor_of_app as actor;
#[doc = include_str!("data.md")]
#[doc(inline)]
pub use paxos_macros::data_of_app as data;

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
