//! Ordinary Rust in a user's service neither loses data nor stops the cluster.

mod changed_results;
mod client_types;
mod dates;
mod divergence;
mod edits;
mod encoding_switch;
pub mod fixtures;
mod forms;
mod large_results;
mod large_states;
mod limits;
mod old_disk;
mod panics_and_hangs;
mod random_bytes;
mod replays;
mod restores;
mod slow_snapshots;
mod streamed_forms;
mod timers;
mod turns;
mod upgrades;
