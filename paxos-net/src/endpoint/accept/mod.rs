//! Accepts connections, and serves the peers and clients that have opened them.

pub(super) mod client;
pub(super) mod half_open;
pub(super) mod peer;
