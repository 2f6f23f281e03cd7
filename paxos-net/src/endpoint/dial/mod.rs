//! Dials the peers of a node, and sends to them.

pub mod link;
