//! The subcommands with which every app operates a cluster, one in each module. [`commands`] joins
//! them into a group, and [`versions`] describes the versions that several of them print.

pub mod backup;
pub mod certs;
pub mod commands;
pub mod dash;
pub mod doctor;
pub mod init;
pub mod leader;
pub mod log;
pub mod members;
pub mod migrate;
pub mod serve;
pub mod snapshot;
pub mod status;
pub mod versions;
