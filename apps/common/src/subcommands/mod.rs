//! The subcommands with which every app operates a cluster, one in each module. [`commands`] joins
//! them into a group. Several of them use [`versions`], `quorums` and `time_limit`.

pub mod backup;
pub mod certs;
pub mod commands;
pub mod dash;
pub mod doctor;
pub mod init;
pub mod leader;
pub mod lease;
pub mod log;
pub mod members;
pub mod migrate;
mod quorums;
pub mod serve;
pub mod snapshot;
pub mod status;
mod time_limit;
pub mod versions;
