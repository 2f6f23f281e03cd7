//! The commands, one per file.

pub mod delete;
pub mod demo;
pub mod get;
pub mod incr;
pub mod list;
pub mod named;
pub mod set;
pub mod watch;
