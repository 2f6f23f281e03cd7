//! Keeps a node from replacing its history by one that does not continue it.
//!
//! Paxos assumes that an acceptor never forgets. If one returns on an older copy of its disk, a
//! quorum can choose new values for slots that another node has applied: the history *forks*.
//!
//! - [`RunAncestry`] lets a peer recognise the old disk.
//! - [`Lineage`](crate::protocol::lineage::Lineage) shows whether one history continues another.
//! - [`ForkCheck`] stops one side of a fork before it loses anything.

pub(crate) mod fork_check;
pub(crate) mod runs;

pub use fork_check::ForkCheck;

#[cfg(test)]
mod tests;
