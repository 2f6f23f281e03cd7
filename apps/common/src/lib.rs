//! The parts that all apps share: options, output formats, exit codes, the commands that operate a
//! cluster, and local clusters of child processes for demos and tests. The crate contains no
//! service; [`serve`] takes it as a type parameter.
//!
//! | module | contents |
//! |---|---|
//! | [`app`] | entry point: command line in, exit code out |
//! | [`options`], [`policy`] | options that select a cluster, a certificate, a read guarantee and a policy |
//! | [`output`], [`timeline`], [`timestamp`] | results on stdout |
//! | [`logging`], [`stderr`] | logs and messages on stderr |
//! | [`exit`] | exit codes, and the mapping from errors to them |
//! | [`commands`] | the commands of every app as one group: [`init`], [`serve`], [`status`], [`doctor`], [`members`], [`certs`], [`leader`], [`snapshot`], [`backup`], [`log`], [`migrate`] |
//! | [`versions`] | the text of `--version` |
//! | [`children`], [`ports`] | a cluster of child processes |
//! | [`dash`] | a live picture of a cluster in the terminal |
//! | [`demo`] | the steps that all demos share, and a demo that its user controls |
//! | [`signals`] | shutdown by a signal or by the end of stdin |
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod app;
pub mod backup;
pub mod certs;
pub mod children;
pub mod commands;
mod compat;
pub mod dash;
pub mod demo;
pub mod doctor;
pub mod exit;
pub mod init;
pub mod leader;
pub mod log;
pub mod logging;
pub mod members;
pub mod migrate;
pub mod options;
pub mod output;
pub mod policy;
pub mod ports;
pub mod serve;
pub mod signals;
pub mod snapshot;
pub mod status;
pub mod stderr;
pub mod timeline;
pub mod timestamp;
pub mod versions;

#[doc(hidden)]
pub use compat::*;

/// glibc's allocator is slow when one thread frees memory that another one allocated. A node does
/// this with every command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
