//! The subcommands with which every app operates a cluster, one in each module. [`commands`] joins
//! them into a group. Several of them use [`versions`], `founding`, `node_setup`, `quorums` and
//! `time_limit`.

pub mod backup;
pub(crate) mod call;
pub mod certs;
pub mod commands;
pub mod dash;
pub(crate) mod dev;
pub mod doctor;
pub mod drops;
mod founding;
pub mod init;
pub mod keys;
pub mod leader;
pub mod lease;
pub mod log;
pub(crate) mod man_pages;
pub mod members;
pub(crate) mod methods;
pub mod migrate;
pub(crate) mod node_setup;
pub(crate) mod pending;
mod quorums;
pub(crate) mod replicas;
pub mod serve;
pub mod snapshot;
pub mod status;
mod time_limit;
pub mod versions;
