//! The commands, one per file.

pub mod delete;
pub mod demo;
mod demo_clients;
pub mod history;
pub mod membership;
pub mod rooms;
pub mod say;
pub mod shared;
pub mod stdin_lines;
pub mod tail;
pub mod verify;
