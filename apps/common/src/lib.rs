//! A whole program for a replicated service. [`main`] gives it all operator commands, HTTP and a
//! local cluster for development; [`Program`] adds options and subcommands.
//!
//! The modules have the parts of such programs: options, output formats, exit codes, the commands
//! that operate a cluster, and local clusters of child processes for demos and tests.
//!
//! Each folder of the source uses only those above it in this table.
//!
//! | folder | module | contents |
//! |---|---|---|
//! | `cli/` | [`app`] | entry point: command line in, exit code out |
//! | | [`options`], [`policy`] | options that select a cluster, a certificate, a read guarantee and a policy |
//! | | [`output`], [`timeline`], [`timestamp`] | results on stdout |
//! | | [`logging`], [`stderr`], [`outage`] | logs and messages on stderr |
//! | | [`escape`] | text that cannot control a terminal |
//! | | [`exit`] | exit codes, and the mapping from errors to them |
//! | | [`signals`] | shutdown by a signal or by the end of stdin |
//! | `local_cluster/` | [`children`], [`ports`] | a cluster of child processes |
//! | `subcommands/` | [`commands`] | the commands of every app as one group: [`init`], [`serve`], [`status`], [`doctor`], [`members`], [`certs`], [`leader`], [`lease`], [`keys`], [`snapshot`], [`backup`], [`log`], [`migrate`] |
//! | | [`versions`] | the text of `--version` |
//! | | [`dash`] | a live picture of a cluster in the terminal |
//! | `demo/` | [`demo`] | the steps that all demos share, and a demo that its user controls |
#![warn(clippy::print_stdout, clippy::print_stderr)]

mod cli;
mod compat;
pub mod demo;
mod local_cluster;
mod program;
mod subcommands;

pub use cli::{
    app, escape, exit, logging, options, outage, output, policy, signals, stderr, timeline,
    timestamp,
};
pub use local_cluster::{children, ports};
pub use program::{Program, main, program};
pub use subcommands::{
    backup, certs, commands, dash, doctor, init, keys, leader, lease, log, members, migrate, serve,
    snapshot, status, versions,
};

#[doc(hidden)]
pub use compat::*;
