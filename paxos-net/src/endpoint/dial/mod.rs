//! Dials the peers of a node, and sends to them. [`link`] has the handles that queue messages.
//! For each peer, a [`task`] gets a connection from its [`dialer`] and writes the queues. Both use
//! [`link_state`], in which a [`ledger`] drops second copies and a [`gauge`] measures the link.

mod dialer;
mod gauge;
mod ledger;
pub mod link;
pub(crate) mod link_state;
mod task;
