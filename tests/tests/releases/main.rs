//! The data of every release, and the messages and scripts of the last one, work with this tree.
//! `tests/releases/README.md` describes the samples.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

mod answers;
mod cluster_files;
mod command_lines;
mod converted_backups;
mod data;
mod drops;
#[cfg(target_os = "linux")]
mod formed_cluster;
#[path = "../processes/http_client.rs"]
#[expect(dead_code, reason = "these tests only send requests")]
mod http_client;
mod memos;
mod messages;
mod migration;
mod replay_probe;
mod replays;
mod sample_cluster;
mod samples;
mod versions;
