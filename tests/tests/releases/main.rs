//! The data and the scripts of every release work with the programs of this tree.
//! `tests/releases/README.md` describes the samples.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod answers;
mod cluster_files;
mod command_lines;
mod data;
mod drops;
#[path = "../processes/http_client.rs"]
#[expect(dead_code, reason = "these tests only send requests")]
mod http_client;
mod memos;
mod messages;
mod migration;
mod sample_cluster;
mod samples;
mod versions;
