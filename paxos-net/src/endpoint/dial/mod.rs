//! Dials the peers of a node, and sends to them. [`link`] has the handles that queue messages.
//! For each peer, a [`task`] dials, writes the queues, and dials again. Both use [`link_state`].

pub mod link;
mod link_state;
mod task;
