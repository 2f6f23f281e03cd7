//! The data of a user's service survives restarts with other programs.

mod forgotten_lines;
mod framework;
mod service;
mod unreadable_snapshots;
